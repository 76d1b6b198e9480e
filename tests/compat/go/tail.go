package main

import (
	"context"
	"fmt"

	"github.com/IBM/sarama"
)

// printer prints a group's records for harness/tails.py.
type printer struct{}

func runTail(brokers []string, topic, group, rack string) {
	config := sarama.NewConfig()
	config.Version = sarama.MaxVersion
	config.RackID = rack
	config.Consumer.IsolationLevel = sarama.ReadCommitted
	config.Consumer.Group.ResetInvalidOffsets = false
	consumer := must(sarama.NewConsumerGroup(brokers, group, config))
	check(consumer.Consume(context.Background(), []string{topic}, printer{}))
}

func (printer) Setup(sarama.ConsumerGroupSession) error   { return nil }
func (printer) Cleanup(sarama.ConsumerGroupSession) error { return nil }

func (printer) ConsumeClaim(_ sarama.ConsumerGroupSession, claim sarama.ConsumerGroupClaim) error {
	for message := range claim.Messages() {
		fmt.Println(message.Offset)
	}
	return nil
}
