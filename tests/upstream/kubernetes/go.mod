module tenure/tests/upstream/kubernetes

go 1.27.0

require k8s.io/apiserver v0.38.0

replace go.etcd.io/etcd/server/v3 => ./server
