module tenure/tests/upstream/kubernetes

go 1.26.0

require k8s.io/apiserver v0.37.2

replace go.etcd.io/etcd/server/v3 => ./server
