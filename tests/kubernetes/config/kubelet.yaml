apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
authentication: { x509: { clientCAFile: /etc/kubernetes/pki/ca.crt } }
authorization: { mode: AlwaysAllow }
clusterDNS: [$address]
clusterDomain: cluster.local
staticPodPath: /etc/kubernetes/static-pods
volumePluginDir: /var/lib/volume-plugins
protectKernelDefaults: true
oomScoreAdj: $oom_score_adj
failSwapOn: false
# The images cannot be pulled again, and the machine's free space is not the node's concern.
imageGCHighThresholdPercent: 100
evictionHard: { nodefs.available: 0% }
localStorageCapacityIsolation: false
# Changed secrets reach the pods sooner, and crashed containers restart sooner.
syncFrequency: 20s
featureGates: { KubeletCrashLoopBackOffMax: true }
crashLoopBackOff: { maxContainerRestartPeriod: 20s }
