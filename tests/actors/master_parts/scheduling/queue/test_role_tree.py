"""The tree of roles: order, virtual leaves, exact shares."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from mesos_actor.actors.master_parts.scheduling.queue.nodes import QueueEntry
from mesos_actor.actors.master_parts.scheduling.queue.role_tree import RoleTree
from mesos_actor.actors.master_parts.scheduling.vectors import MAX_SCALAR_KINDS, Kinds, Vector
from mesos_actor.protocol.ids import FrameworkId, Role
from mesos_actor.protocol.resources.bundle import Resources


def tree_of(*names: tuple[str, str], totals: Vector = (900, 700, 0)) -> tuple[RoleTree, list[QueueEntry]]:
    """A tree with these (role, framework), all competing."""
    tree = RoleTree(Kinds())
    tree.refresh(totals)
    jobs = [tree.add_job(FrameworkId(name), Role(role)) for role, name in names]
    for job in jobs:
        tree.enter(job)
    return tree, jobs


def order(tree: RoleTree) -> list[str]:
    return [f"{job.role}:{job.framework_id}" for job in tree.walk()]


def test_equal_shares_of_different_kinds_are_equal() -> None:
    tree, (f1, f2) = tree_of(("a", "f1"), ("a", "f2"))
    tree.charge(f1, (300, 0, 0))
    tree.charge(f2, (0, 233, 0))
    assert order(tree) == ["a:f2", "a:f1"]

    tree.refresh((900, 699, 0))
    assert order(tree) == ["a:f1", "a:f2"]


def test_a_weight_is_divided_by_exactly() -> None:
    tree, (f1, f2) = tree_of(("a", "f1"), ("b", "f2"), totals=(10**15, 1, 1))
    tree.set_weight("a", 3_000_000)
    tree.set_weight("b", 2_999_999)
    tree.charge(f1, (3_000_000, 0, 0))
    tree.charge(f2, (2_999_999, 0, 0))
    assert order(tree) == ["a:f1", "b:f2"]

    tree.charge(f1, (1, 0, 0))
    assert order(tree) == ["b:f2", "a:f1"]


def test_a_weight_set_before_its_role_exists_counts() -> None:
    tree = RoleTree(Kinds())
    tree.set_weight("a/b", 5_000)
    tree.add_job(FrameworkId("f"), Role("a/b"))

    assert tree.roles["a"].weight_milli == 1_000
    assert tree.roles["a/b"].weight_milli == 5_000


def test_a_role_gets_and_loses_its_virtual_leaf() -> None:
    tree, (f1, f2) = tree_of(("a", "f1"), ("a", "f2"))
    tree.charge(f1, (9, 0, 0), 1)
    child = tree.add_job(FrameworkId("f3"), Role("a/b"))
    tree.enter(child)
    assert order(tree) == ["a/b:f3", "a:f2", "a:f1"]
    assert tree.roles["a"].own.amounts == (9, 0, 0)
    assert tree.roles["a"].own.picks == 1

    tree.charge(child, (10, 0, 0))
    assert order(tree) == ["a:f2", "a:f1", "a/b:f3"]
    assert tree.roles["a"].amounts == (19, 0, 0)

    tree.discharge(child, (10, 0, 0))
    tree.remove_job(child)
    assert order(tree) == ["a:f2", "a:f1"]
    assert tree.roles["a"].own is tree.roles["a"]
    assert f2.user.parent is tree.roles["a"]


def test_a_role_is_removed_with_its_last_member() -> None:
    tree, (job,) = tree_of(("a/b/c", "f1"))
    assert sorted(tree.roles) == ["a", "a/b", "a/b/c"]

    tree.remove_job(job)
    assert tree.roles == {}
    assert tree.first() is None


def test_the_walk_skips_inactive_members() -> None:
    tree, (f1, f2, f3) = tree_of(("a", "f1"), ("a/b", "f2"), ("c", "f3"))
    tree.leave(f1)
    tree.leave(f1)
    assert order(tree) == ["a/b:f2", "c:f3"]

    tree.leave(f2)
    tree.charge(f2, (1, 1, 1))
    assert f3 is tree.first()

    tree.enter(f2)
    tree.enter(f2)
    assert order(tree) == ["c:f3", "a/b:f2"]


def test_walking_some_roles_keeps_the_order_of_all() -> None:
    tree, jobs = tree_of(("a/x", "f1"), ("a/y", "f2"), ("b", "f3"), ("c/x", "f4"), ("c", "f5"))
    for job, amount in zip(jobs, (5, 3, 9, 1, 2), strict=True):
        tree.charge(job, (amount, 0, 0))

    assert order(tree) == ["c/x:f4", "c:f5", "a/y:f2", "a/x:f1", "b:f3"]
    found = [job for role in tree.outermost(["b", "a/x", "c/x", "c", "unknown"]) for job in tree.walk(role)]
    assert [f"{job.role}:{job.framework_id}" for job in found] == ["c/x:f4", "c:f5", "a/x:f1", "b:f3"]


def test_adding_a_member_twice_is_an_internal_error() -> None:
    tree, _ = tree_of(("a", "f1"))

    with pytest.raises(AssertionError, match="twice"):
        tree.add_job(FrameworkId("f1"), Role("a"))


def test_removing_a_member_that_holds_resources_is_an_internal_error() -> None:
    tree, (job,) = tree_of(("a", "f1"))
    tree.charge(job, (1, 0, 0))

    with pytest.raises(AssertionError, match="still holds"):
        tree.remove_job(job)


def test_kinds_beyond_the_bound_count_for_nothing() -> None:
    kinds = Kinds()
    many = Resources.parse(";".join(f"kind{number:03d}:1" for number in range(MAX_SCALAR_KINDS)))

    assert kinds.learn(many)
    assert not kinds.learn(many)
    assert MAX_SCALAR_KINDS == len(kinds.zero) == len(kinds.vector(many))
    assert sum(kinds.vector(many)) == (MAX_SCALAR_KINDS - 3) * 1_000


@pytest.mark.slow
@given(
    st.lists(st.integers(1, 10**15), min_size=1, max_size=5),
    st.data(),
)
def test_the_written_out_sums_agree_with_the_general_ones(totals: list[int], data: st.DataObject) -> None:
    """Three kinds take a path of their own."""
    kinds = Kinds()
    kinds.learn(Resources.parse(";".join(f"kind{number}:1" for number in range(len(totals) - 3)) or "cpus:1"))
    wide = (tuple(totals) + kinds.zero)[: len(kinds.zero)]
    amounts = data.draw(st.lists(st.tuples(*(st.integers(0, amount) for amount in wide)), min_size=2, max_size=2))
    tree, two = RoleTree(kinds), []
    tree.refresh(wide)
    for name, vector in zip("xy", amounts, strict=True):
        two.append(tree.add_job(FrameworkId(name), Role(name)))
        tree.enter(two[-1])
        tree.charge(two[-1], vector)

    assert amounts == [job.amounts for job in two]
    for job in two:
        assert job.sort_key == tree.sort_key_of(job)
        assert job.user.parent is not None and job.user.parent.sort_key == tree.sort_key_of(job.user.parent)
