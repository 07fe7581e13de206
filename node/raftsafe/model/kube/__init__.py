"""Pure readers of the objects of Kubernetes, for the store node, safe-control and `safe`.

pods.py        reads what a pod requests; field_reads.py says which fields its application gets
pod.py         declares what is read of an observed pod; workload.py finds the workload that it belongs to
kube_paths.py  builds requests to Kubernetes; paging.py and weight.py limit the size of lists
control.py     names safe-control's service account
"""
