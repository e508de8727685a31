// sarama 1.42, and kafka-go's Conn and Writer, as the application of test_old_clients.py. The first argument chooses one.
package main

import (
	"context"
	"fmt"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/IBM/sarama"
	"github.com/segmentio/kafka-go"
)

type application struct {
	seeds      []string
	topic      string
	compresses bool
	batches    [][]time.Time
	count      int
	stop       context.CancelFunc
}

func check(err error) {
	if err != nil {
		panic(err)
	}
}

func (a *application) runSarama() {
	config := sarama.NewConfig()
	config.Producer.Return.Successes = true
	config.Producer.Flush.Frequency = 10 * time.Millisecond
	config.Consumer.Offsets.Initial = sarama.OffsetOldest
	if a.compresses {
		config.Producer.Compression = sarama.CompressionGZIP
	}
	producer, err := sarama.NewSyncProducer(a.seeds, config)
	check(err)
	for _, batch := range a.batches {
		var messages []*sarama.ProducerMessage
		for _, at := range batch {
			messages = append(messages, &sarama.ProducerMessage{Topic: a.topic, Value: sarama.StringEncoder("v"), Timestamp: at})
		}
		check(producer.SendMessages(messages))
	}
	check(producer.Close())

	group, err := sarama.NewConsumerGroup(a.seeds, a.topic, config)
	check(err)
	ctx, stop := context.WithCancel(context.Background())
	a.stop = stop
	check(group.Consume(ctx, []string{a.topic}, a))
	check(group.Close())
}

func (a *application) Setup(sarama.ConsumerGroupSession) error   { return nil }
func (a *application) Cleanup(sarama.ConsumerGroupSession) error { return nil }

func (a *application) ConsumeClaim(session sarama.ConsumerGroupSession, claim sarama.ConsumerGroupClaim) error {
	for range a.count {
		message := <-claim.Messages()
		fmt.Println(message.Timestamp.UnixMilli())
		session.MarkMessage(message, "")
	}
	session.Commit()
	a.stop()
	return nil
}

func messagesAt(times []time.Time) (messages []kafka.Message) {
	for _, at := range times {
		messages = append(messages, kafka.Message{Value: []byte("v"), Time: at})
	}
	return messages
}

func (a *application) writeWithConn() {
	conn, err := kafka.DialLeader(context.Background(), "tcp", a.seeds[0], a.topic, 0)
	check(err)
	var codec kafka.CompressionCodec
	if a.compresses {
		codec = kafka.Gzip.Codec()
	}
	for _, batch := range a.batches {
		_, err := conn.WriteCompressedMessages(codec, messagesAt(batch)...)
		check(err)
	}
	check(conn.Close())
}

func (a *application) writeWithWriter() {
	writer := &kafka.Writer{
		Addr: kafka.TCP(a.seeds...), Topic: a.topic, RequiredAcks: kafka.RequireAll, BatchTimeout: 10 * time.Millisecond,
	}
	if a.compresses {
		writer.Compression = kafka.Gzip
	}
	for _, batch := range a.batches {
		check(writer.WriteMessages(context.Background(), messagesAt(batch)...))
	}
	check(writer.Close())
}

func (a *application) readWithReader() {
	reader := kafka.NewReader(kafka.ReaderConfig{Brokers: a.seeds, Topic: a.topic, GroupID: a.topic, MaxWait: time.Second})
	for range a.count {
		message, err := reader.ReadMessage(context.Background()) // this commits too
		check(err)
		fmt.Println(message.Time.UnixMilli())
	}
	check(reader.Close())
}

func main() {
	a := &application{seeds: strings.Split(os.Args[2], ","), topic: os.Args[3], compresses: os.Args[4] == "gzip"}
	for _, argument := range os.Args[5:] {
		var batch []time.Time
		for _, text := range strings.Split(argument, ",") {
			milliseconds, err := strconv.ParseInt(text, 10, 64)
			check(err)
			batch = append(batch, time.UnixMilli(milliseconds))
		}
		a.batches = append(a.batches, batch)
		a.count += len(batch)
	}
	switch os.Args[1] {
	case "sarama":
		a.runSarama()
	case "conn":
		a.writeWithConn()
		a.readWithReader()
	case "writer":
		a.writeWithWriter()
		a.readWithReader()
	}
}
