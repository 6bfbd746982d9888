// Reads with kafka-go, Sarama or franz-go; see "Reader matrix" in the README of the integration tests.
package main

import (
	"context"
	"fmt"
	"io"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/IBM/sarama"
	kafkago "github.com/segmentio/kafka-go"
	"github.com/twmb/franz-go/pkg/kgo"
)

const (
	fetchBytes = 32 << 10
	maxWait    = 500 * time.Millisecond
)

type read struct {
	id, broker, topic string
	isCommitted       bool
	offset            int64
}

func (r read) record(offset int64, timestamp time.Time, key, value []byte) {
	fmt.Printf("%s %d %d %x %x\n", r.id, offset, timestamp.UnixMilli(), key, value)
}

func (r read) report(err error) {
	fmt.Printf("%s error %q\n", r.id, err)
}

func withKafkaGo(r read) error {
	config := kafkago.ReaderConfig{
		Brokers: []string{r.broker}, Topic: r.topic, MaxBytes: fetchBytes, MaxWait: maxWait,
		Dialer: &kafkago.Dialer{ClientID: r.id},
	}
	if r.isCommitted {
		config.IsolationLevel = kafkago.ReadCommitted
	}
	reader := kafkago.NewReader(config)
	if err := reader.SetOffset(r.offset); err != nil {
		return err
	}
	for {
		message, err := reader.ReadMessage(context.Background())
		if err != nil {
			return err
		}
		r.record(message.Offset, message.Time, message.Key, message.Value)
	}
}

func withSarama(r read) error {
	config := sarama.NewConfig()
	config.ClientID = r.id
	config.Consumer.Return.Errors = true
	config.Consumer.Fetch.Default = fetchBytes
	config.Consumer.MaxWaitTime = maxWait
	if r.isCommitted {
		config.Consumer.IsolationLevel = sarama.ReadCommitted
	}
	consumer, err := sarama.NewConsumer([]string{r.broker}, config)
	if err != nil {
		return err
	}
	partition, err := consumer.ConsumePartition(r.topic, 0, r.offset)
	if err != nil {
		return err
	}
	for {
		select {
		case message := <-partition.Messages():
			r.record(message.Offset, message.Timestamp, message.Key, message.Value)
		case err := <-partition.Errors():
			return err
		}
	}
}

func withFranzGo(r read) error {
	isolation := kgo.ReadUncommitted()
	if r.isCommitted {
		isolation = kgo.ReadCommitted()
	}
	start := map[string]map[int32]kgo.Offset{r.topic: {0: kgo.NewOffset().At(r.offset)}}
	client, err := kgo.NewClient(kgo.SeedBrokers(r.broker), kgo.ClientID(r.id), kgo.ConsumePartitions(start),
		kgo.FetchIsolationLevel(isolation), kgo.FetchMaxPartitionBytes(fetchBytes), kgo.FetchMaxWait(maxWait))
	if err != nil {
		return err
	}
	for {
		fetches := client.PollFetches(context.Background())
		if err := fetches.Err(); err != nil {
			return err
		}
		fetches.EachRecord(func(record *kgo.Record) { r.record(record.Offset, record.Timestamp, record.Key, record.Value) })
	}
}

func main() {
	run := map[string]func(read) error{"kafka-go": withKafkaGo, "sarama": withSarama, "franz-go": withFranzGo}[os.Args[1]]
	for _, argument := range os.Args[2:] {
		fields := strings.Split(argument, ",")
		offset, err := strconv.ParseInt(fields[4], 10, 64)
		if err != nil {
			panic(err)
		}
		r := read{fields[0], fields[1], fields[2], fields[3] == "read_committed", offset}
		go func() { r.report(run(r)) }()
	}
	if _, err := io.Copy(io.Discard, os.Stdin); err != nil {
		panic(err)
	}
}
