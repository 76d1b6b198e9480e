# Gives each pod a DNS name, such as tidelog-1.tidelog-brokers, for brokers and clients to use.
# Names are published before the pods are ready, because the brokers must find each other to
# bootstrap the cluster and become ready.
apiVersion: v1
kind: Service
metadata:
  name: tidelog-brokers
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: tidelog
    app.kubernetes.io/component: broker
  ports:
    - {name: client, port: 7071, targetPort: client}
    - {name: kafka, port: 9092, targetPort: kafka}
    - {name: internal, port: 7171, targetPort: internal}
    - {name: http, port: 8071, targetPort: http}
---
# The bootstrap address for clients and for joining brokers (components/grow). It routes only to
# ready brokers, so a joining broker never connects to itself and mistakes that for a duplicate id.
apiVersion: v1
kind: Service
metadata:
  name: tidelog
spec:
  selector:
    app.kubernetes.io/name: tidelog
    app.kubernetes.io/component: broker
  ports:
    - {name: client, port: 7071, targetPort: client}
    - {name: kafka, port: 9092, targetPort: kafka}
    - {name: internal, port: 7171, targetPort: internal}
    - {name: amqp, port: 5672, targetPort: amqp}
    - {name: sqs, port: 9324, targetPort: sqs}
    - {name: registry, port: 8081, targetPort: registry}
