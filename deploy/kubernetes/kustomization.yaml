# Three brokers, in the namespace of the current context. Set the image, storage class and sizes in
# an overlay, and apply the Secrets from `tidelog security init --kubernetes` first: see
# docs/deploy/kubernetes.md.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization

resources:
  - services.yaml
  - statefulset.yaml
  - disruption.yaml

labels:
  - pairs:
      app.kubernetes.io/name: tidelog
    includeSelectors: false

images:
  - name: tidelog
    newTag: 0.3.0
