apiVersion: kubeadm.k8s.io/v1beta4
kind: InitConfiguration
localAPIEndpoint: { advertiseAddress: $address }
---
apiVersion: kubeadm.k8s.io/v1beta4
kind: ClusterConfiguration
kubernetesVersion: v$version
encryptionAlgorithm: ECDSA-P256
networking: { serviceSubnet: "10.96.0.0/16,fd00:96::/112" }
