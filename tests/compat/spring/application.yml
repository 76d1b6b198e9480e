# The test overrides only `brokers`. Three attempts and the dead-letter topic's name are defaults.
spring:
  cloud:
    function:
      definition: reserve
    stream:
      bindings:
        reserve-in-0:
          destination: orders
          group: inventory
      kafka:
        binder:
          brokers: localhost:9092
        bindings:
          reserve-in-0:
            consumer:
              enableDlq: true
