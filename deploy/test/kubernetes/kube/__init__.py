"""A Kubernetes cluster on one machine, without a container runtime.

etcd, the API server, the controller manager, the scheduler and kube-proxy are the real programs
(`control_plane`). The rest are stand-ins that watch the API server (`api`), as threads of one
process:

| Real component        | Stand-in                                           |
|-----------------------|----------------------------------------------------|
| kubelet               | `kubelet`, `pod`, `container`, `probes`, `volumes` |
| kubelet's HTTP server | `streaming`                                        |
| container runtime     | `launch`, `images`, `variables`                    |
| network plugin        | `network`, `policies`                              |
| CoreDNS               | `dns`                                              |
| CSI driver            | `storage`                                          |
| cloud load balancer   | `load_balancers`                                   |

`cluster` starts them all. The process must have its own network, mount and PID namespaces. It
cleans up nothing: the kernel ends the programs and removes the mounts and links when it exits.

A stand-in fails the run when a pod uses a feature that it lacks, instead of ignoring the feature.
The exceptions are resource limits and seccomp profiles.
"""
