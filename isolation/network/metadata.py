"""The addresses of the clouds' metadata services, which give the host's role and its user data to whoever asks.

A team's task is kept from them by `MetadataIsolator` and, because it can write its own packets there, by the rules of
its bridge network. No download or pull asks them.
"""

from ipaddress import IPv4Address, IPv6Address, ip_address

METADATA_IPV4 = (
    IPv4Address("169.254.169.254"),  # nearly all clouds
    IPv4Address("169.254.170.2"),  # Amazon ECS
    IPv4Address("169.254.170.23"),  # Amazon EKS
    IPv4Address("168.63.129.16"),  # Azure's WireServer
    IPv4Address("100.100.100.200"),  # Alibaba Cloud
    IPv4Address("169.254.42.42"),  # Scaleway
    IPv4Address("169.254.0.23"),  # Tencent Cloud
)
"""The services' IPv4 addresses."""
METADATA_IPV6 = (
    IPv6Address("fd00:ec2::254"),  # Amazon EC2
    IPv6Address("fd00:ec2::23"),  # Amazon EKS
    IPv6Address("fd20:ce::254"),  # Google Cloud
    IPv6Address("fd00:c1::a9fe:a9fe"),  # Oracle Cloud
    IPv6Address("fd00:a9fe:a9fe::1"),  # Akamai Cloud
    IPv6Address("fd00:42::42"),  # Scaleway
    IPv6Address("fe80::a9fe:a9fe"),  # OpenStack
    *(IPv6Address(f"::ffff:{address}") for address in METADATA_IPV4),
)
"""The addresses at which an IPv6 socket reaches the services."""
DNS_PORT = 53
"""The TCP port that stays open, as all of UDP does: Google, Azure and Oracle have their name servers at these
addresses.
"""


def is_metadata_service(address: IPv4Address | IPv6Address) -> bool:
    """Whether a cloud has its metadata service at `address`, on whichever link."""
    return ip_address(address.packed) in (*METADATA_IPV4, *METADATA_IPV6)
