package main

import (
	"context"
	"errors"
	"slices"
	"sync"

	"github.com/IBM/sarama"
)

// member is a member of a consumer group. It records its partitions and the values that it reads.
type member struct {
	consumer sarama.ConsumerGroup

	lock       sync.Mutex
	partitions int
	values     []string
}

func startMember(s scenario) *member {
	config := s.config()
	config.Consumer.Group.Rebalance.GroupStrategies = []sarama.BalanceStrategy{sarama.NewBalanceStrategySticky()}
	m := &member{consumer: must(sarama.NewConsumerGroup(s.brokers, s.group, config))}
	go func() {
		for {
			err := m.consumer.Consume(context.Background(), []string{s.topic}, m)
			if errors.Is(err, sarama.ErrClosedConsumerGroup) {
				return
			}
			check(err)
		}
	}()
	return m
}

func (m *member) holds(partitions int) bool {
	m.lock.Lock()
	defer m.lock.Unlock()
	return m.partitions == partitions
}

func (m *member) received() []string {
	m.lock.Lock()
	defer m.lock.Unlock()
	return slices.Sorted(slices.Values(m.values))
}

func (*member) Setup(sarama.ConsumerGroupSession) error   { return nil }
func (*member) Cleanup(sarama.ConsumerGroupSession) error { return nil }

func (m *member) ConsumeClaim(session sarama.ConsumerGroupSession, claim sarama.ConsumerGroupClaim) error {
	m.change(func() { m.partitions++ })
	defer m.change(func() { m.partitions-- })
	for message := range claim.Messages() {
		m.change(func() { m.values = append(m.values, string(message.Value)) })
		session.MarkMessage(message, "")
	}
	return nil
}

func (m *member) change(apply func()) {
	m.lock.Lock()
	defer m.lock.Unlock()
	apply()
}
