// Programs with the Go clients that teams used with Kafka 3, in their default configuration:
//
//	service PROGRAM BOOTSTRAP TOPIC GROUP
//
// Each program creates TOPIC, writes records, reads them in GROUP, and prints what it has read.
package main

import (
	"context"
	"fmt"
	"log"
	"net"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/Shopify/sarama"
	"github.com/segmentio/kafka-go"
)

const records = 10

func main() {
	brokers, topic, group := strings.Split(os.Args[2], ","), os.Args[3], os.Args[4]
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	switch os.Args[1] {
	case "sarama":
		runSarama(ctx, brokers, topic, group)
	case "kafka-go":
		runKafkaGo(ctx, brokers, topic, group)
	case "sarama-0.10":
		config := sarama.NewConfig()
		config.ClientID, config.Version, config.Producer.Return.Successes = group, sarama.V0_10_2_0, true
		send(must(sarama.NewSyncProducer(brokers, config)), topic)
	default:
		log.Fatalf("unknown program %q", os.Args[1])
	}
}

func runSarama(ctx context.Context, brokers []string, topic, group string) {
	config := sarama.NewConfig()
	config.Producer.Return.Successes = true
	config.Consumer.Offsets.Initial = sarama.OffsetOldest
	admin := must(sarama.NewClusterAdmin(brokers, config))
	retention := "3600000"
	detail := sarama.TopicDetail{NumPartitions: 1, ReplicationFactor: 1}
	detail.ConfigEntries = map[string]*string{"retention.ms": &retention}
	check(admin.CreateTopic(topic, &detail, false))
	send(must(sarama.NewSyncProducer(brokers, config)), topic)
	// This uses version 0 of DescribeConfigs, and keeps only the configs that are not defaults.
	if set := must(admin.ListTopics())[topic].ConfigEntries; len(set) != 1 || *set["retention.ms"] != retention {
		log.Fatalf("the topic has the configs %v", set)
	}
	must(admin.DescribeLogDirs([]int32{1}))
	member := must(sarama.NewConsumerGroup(brokers, group, config))
	check(member.Consume(ctx, []string{topic}, printer{}))
	check(member.Close())
}

func send(producer sarama.SyncProducer, topic string) {
	for number := range records {
		value := sarama.StringEncoder(strconv.Itoa(number))
		_, _, err := producer.SendMessage(&sarama.ProducerMessage{Topic: topic, Value: value})
		check(err)
	}
}

// printer prints the records of a claim, and ends the session after the last one.
type printer struct{}

func (printer) Setup(sarama.ConsumerGroupSession) error   { return nil }
func (printer) Cleanup(sarama.ConsumerGroupSession) error { return nil }

func (printer) ConsumeClaim(session sarama.ConsumerGroupSession, claim sarama.ConsumerGroupClaim) error {
	for range records {
		message := <-claim.Messages()
		fmt.Println(string(message.Value))
		session.MarkMessage(message, "")
	}
	return nil
}

func runKafkaGo(ctx context.Context, brokers []string, topic, group string) {
	controller := must(must(kafka.DialContext(ctx, "tcp", brokers[0])).Controller())
	admin := must(kafka.DialContext(ctx, "tcp", net.JoinHostPort(controller.Host, strconv.Itoa(controller.Port))))
	for _, name := range []string{topic + "-deleted", topic} {
		check(admin.CreateTopics(kafka.TopicConfig{Topic: name, NumPartitions: 1, ReplicationFactor: 1}))
	}
	check(admin.DeleteTopics(topic + "-deleted"))
	var messages []kafka.Message
	for number := range records {
		messages = append(messages, kafka.Message{Value: []byte(strconv.Itoa(number))})
	}
	writer := kafka.Writer{Addr: kafka.TCP(brokers...), Topic: topic}
	check(writer.WriteMessages(ctx, messages...))
	check(writer.Close())
	reader := kafka.NewReader(kafka.ReaderConfig{Brokers: brokers, Topic: topic, GroupID: group})
	for range records {
		fmt.Println(string(must(reader.ReadMessage(ctx)).Value))
	}
	// Closing the reader would wait for its fetch, and ReadMessage has already committed.
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
