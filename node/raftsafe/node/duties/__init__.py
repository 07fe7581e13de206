"""The tasks that a store node runs by itself, such as raising the storage level and checking its clock."""
