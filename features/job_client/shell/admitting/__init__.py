"""Admission: the steps that check and complete a job before the cluster gets it. Start at `admission`."""
