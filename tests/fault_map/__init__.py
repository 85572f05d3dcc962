"""The fault map: what clients see under each fault of a grid, with Tenure and with etcd."""
