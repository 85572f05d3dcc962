"""The image and the Helm chart on a real Kubernetes node, while a stock client writes.

Needs root, Go, micromamba, and 2 GiB of memory for each node. The cases mostly wait, and `-n 4`
runs them on four nodes at once. The variable CHART names a packaged chart. After a failure, the
logs of the node and of all pods are kept in target/kubernetes.
"""
