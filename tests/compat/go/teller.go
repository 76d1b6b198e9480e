package main

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"time"

	"github.com/IBM/sarama"
)

// teller is a worker of test_bank.py. Its partitions take turns with one transactional producer.
type teller struct {
	turn          sync.Mutex
	producer      sarama.SyncProducer
	ledger, group string
}

func runTeller(brokers []string, transfers, ledger, group, id string) {
	config := sarama.NewConfig()
	config.Net.MaxOpenRequests = 1
	config.Producer.Idempotent = true
	config.Producer.RequiredAcks = sarama.WaitForAll
	config.Producer.Return.Successes = true
	config.Producer.Transaction.ID = id
	config.Producer.Transaction.Retry.Backoff = 20 * time.Millisecond
	config.Consumer.Group.InstanceId = id
	config.Consumer.IsolationLevel = sarama.ReadCommitted
	config.Consumer.Offsets.AutoCommit.Enable = false
	config.Consumer.Offsets.Initial = sarama.OffsetOldest

	handler := &teller{producer: must(sarama.NewSyncProducer(brokers, config)), ledger: ledger, group: group}
	consumer := must(sarama.NewConsumerGroup(brokers, group, config))
	for {
		check(consumer.Consume(context.Background(), []string{transfers}, handler))
	}
}

func (*teller) Setup(sarama.ConsumerGroupSession) error   { return nil }
func (*teller) Cleanup(sarama.ConsumerGroupSession) error { return nil }

func (t *teller) ConsumeClaim(session sarama.ConsumerGroupSession, claim sarama.ConsumerGroupClaim) error {
	for transfer := range claim.Messages() {
		for committed := false; !committed; committed = t.book(transfer) {
			if session.Context().Err() != nil {
				return nil
			}
		}
	}
	return nil
}

// book runs one transaction, and returns whether it has committed.
func (t *teller) book(transfer *sarama.ConsumerMessage) bool {
	t.turn.Lock()
	defer t.turn.Unlock()
	fields := strings.Fields(string(transfer.Value))
	number, payer, payee, amount := fields[0], fields[1], fields[2], fields[3]
	check(t.producer.BeginTxn())
	check(t.producer.SendMessages([]*sarama.ProducerMessage{
		{Topic: t.ledger, Key: sarama.StringEncoder(payer), Value: sarama.StringEncoder(number + " -" + amount)},
		{Topic: t.ledger, Key: sarama.StringEncoder(payee), Value: sarama.StringEncoder(number + " " + amount)},
	}))
	check(t.producer.AddMessageToTxn(transfer, t.group, nil))
	if rand.IntN(10) == 0 {
		check(t.producer.AbortTxn())
		fmt.Println("aborted")
		return false
	}
	check(t.producer.CommitTxn())
	fmt.Println("committed")
	return true
}
