package main

import (
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/IBM/sarama"
)

// test_sarama.py runs each of these.
var scenarios = map[string]func(scenario){
	"records": recordsComeBackUnchangedWithEachCodec,
	"groups":  membersSharePartitionsAndResumeAtTheCommittedOffsets,
	"topics":  aTopicIsCreatedChangedAndDeleted,
	"errors":  mistakesGetKafkasErrorCodes,
}

// scenario holds the arguments. The topic is empty and has two partitions.
type scenario struct {
	brokers               []string
	version, topic, group string
}

func (s scenario) config() *sarama.Config {
	config := sarama.NewConfig()
	switch s.version {
	case "default":
	case "newest":
		config.Version = sarama.MaxVersion
	default:
		config.Version = must(sarama.ParseKafkaVersion(s.version))
	}
	config.Producer.Partitioner = sarama.NewManualPartitioner
	config.Producer.Return.Successes = true
	config.Consumer.Offsets.Initial = sarama.OffsetOldest
	config.Consumer.Offsets.AutoCommit.Interval = 50 * time.Millisecond
	config.Consumer.Group.Heartbeat.Interval = 200 * time.Millisecond
	return config
}

func (s scenario) message(partition int32, value string) *sarama.ProducerMessage {
	return &sarama.ProducerMessage{Topic: s.topic, Partition: partition, Value: sarama.StringEncoder(value)}
}

func recordsComeBackUnchangedWithEachCodec(s scenario) {
	start := time.Now().Add(-time.Hour).Truncate(time.Second)
	var sent []*sarama.ProducerMessage
	for codec := sarama.CompressionNone; codec <= sarama.CompressionZSTD; codec++ {
		config := s.config()
		config.Producer.Compression = codec
		producer := must(sarama.NewSyncProducer(s.brokers, config))
		message := s.message(0, strings.Repeat(codec.String(), 100))
		message.Key = sarama.StringEncoder(codec.String())
		message.Headers = []sarama.RecordHeader{{Key: []byte("trace"), Value: []byte{0, 255}}}
		message.Timestamp = start.Add(time.Duration(len(sent)) * time.Second)
		check(producer.SendMessages([]*sarama.ProducerMessage{message}))
		check(producer.Close())
		sent = append(sent, message)
	}

	client := must(sarama.NewClient(s.brokers, s.config()))
	consumer := must(sarama.NewConsumerFromClient(client))
	partition := must(consumer.ConsumePartition(s.topic, 0, sarama.OffsetOldest))
	for offset, want := range sent {
		got := <-partition.Messages()
		expect("offsets", []int64{want.Offset, got.Offset}, []int64{int64(offset), int64(offset)})
		expect("key", got.Key, must(want.Key.Encode()))
		expect("value", got.Value, must(want.Value.Encode()))
		expect("headers", got.Headers, []*sarama.RecordHeader{&want.Headers[0]})
		expect("timestamp", got.Timestamp.UnixMilli(), want.Timestamp.UnixMilli())
	}
	expect("offset at a time", must(client.GetOffset(s.topic, 0, start.UnixMilli()+1500)), 2)
}

func membersSharePartitionsAndResumeAtTheCommittedOffsets(s scenario) {
	first := startMember(s)
	waitUntil("both partitions", func() bool { return first.holds(2) })
	second := startMember(s)
	waitUntil("one partition per member", func() bool { return first.holds(1) && second.holds(1) })

	producer := must(sarama.NewSyncProducer(s.brokers, s.config()))
	admin := must(sarama.NewClusterAdmin(s.brokers, s.config()))
	sendAndWaitForCommits := func(end int64) {
		value := fmt.Sprint(end)
		check(producer.SendMessages([]*sarama.ProducerMessage{s.message(0, value), s.message(1, value)}))
		waitUntil("the commits", func() bool {
			offsets := must(admin.ListConsumerGroupOffsets(s.group, map[string][]int32{s.topic: {0, 1}}))
			return offsets.GetBlock(s.topic, 0).Offset == end && offsets.GetBlock(s.topic, 1).Offset == end
		})
	}
	sendAndWaitForCommits(1)
	described := must(admin.DescribeConsumerGroups([]string{s.group}))[0]
	expect("state", described.State, "Stable")
	expect("members", len(described.Members), 2)
	expect("protocol type", must(admin.ListConsumerGroups())[s.group], "consumer")

	check(second.consumer.Close())
	waitUntil("both partitions", func() bool { return first.holds(2) })
	sendAndWaitForCommits(2)
	expect("first member", first.received(), []string{"1", "2", "2"})
	expect("second member", second.received(), []string{"1"})
	check(first.consumer.Close())
	check(admin.DeleteConsumerGroup(s.group))
}

func aTopicIsCreatedChangedAndDeleted(s scenario) {
	admin := must(sarama.NewClusterAdmin(s.brokers, s.config()))
	name, retention := s.topic+"-new", "3600000"
	configs := map[string]*string{"retention.ms": &retention}
	check(admin.CreateTopic(name, &sarama.TopicDetail{NumPartitions: 1, ReplicationFactor: 3, ConfigEntries: configs}, false))
	has := func(partitions int32) func() bool {
		return func() bool {
			// The call fails while its broker has yet to learn of the last change.
			topics, err := admin.ListTopics()
			topic := topics[name]
			stored := topic.ConfigEntries["retention.ms"]
			return err == nil && topic.NumPartitions == partitions && (partitions == 0 || stored != nil && *stored == retention)
		}
	}
	waitUntil("the new topic", has(1))

	retention = "7200000"
	check(admin.AlterConfig(sarama.TopicResource, name, configs, false))
	check(admin.CreatePartitions(name, 3, nil, false))
	waitUntil("the changes", has(3))
	check(admin.DeleteTopic(name))
	waitUntil("the deletion", has(0))
}

func mistakesGetKafkasErrorCodes(s scenario) {
	expectError := func(err error, want sarama.KError) {
		expect(fmt.Sprintf("%v is %v", err, want), errors.Is(err, want), true)
	}
	admin := must(sarama.NewClusterAdmin(s.brokers, s.config()))
	expectError(admin.CreateTopic(s.topic, &sarama.TopicDetail{NumPartitions: 1, ReplicationFactor: 3}, false), sarama.ErrTopicAlreadyExists)
	expectError(admin.CreateTopic(s.topic+"-wide", &sarama.TopicDetail{NumPartitions: 1, ReplicationFactor: 9}, false), sarama.ErrInvalidReplicationFactor)
	expectError(admin.DeleteTopic(s.topic+"-missing"), sarama.ErrUnknownTopicOrPartition)
	expectError(admin.DeleteConsumerGroup(s.group), sarama.ErrGroupIDNotFound)

	config := s.config()
	config.Producer.MaxMessageBytes = 64 << 20
	_, _, err := must(sarama.NewSyncProducer(s.brokers, config)).SendMessage(s.message(0, strings.Repeat("x", 3<<20)))
	expectError(err, sarama.ErrMessageSizeTooLarge)
}
