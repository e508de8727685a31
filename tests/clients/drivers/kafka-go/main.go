// kafka-go as one of the real clients: calls as JSON lines on stdin, answers on stdout (conversation.py has the list).
// Records go through its Writer and Reader, which applications use; the rest through its Client.
package main

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log"
	"net"
	"os"
	"runtime/debug"
	"strings"
	"syscall"
	"time"

	"github.com/segmentio/kafka-go"
	"github.com/segmentio/kafka-go/sasl"
	"github.com/segmentio/kafka-go/sasl/plain"
	"github.com/segmentio/kafka-go/sasl/scram"
)

const callTimeout = 100 * time.Second

// unsupported says why this client cannot do what a call asks for.
type unsupported string

func (why unsupported) Error() string { return string(why) }

// record is the conversation's: bytes in base64, null where they are.
type record struct {
	Partition int               `json:"p"`
	Offset    int64             `json:"o"`
	Timestamp int64             `json:"t"`
	Key       []byte            `json:"k"`
	Value     []byte            `json:"v"`
	Headers   []json.RawMessage `json:"h"`
}

type call struct {
	Call, Bootstrap, Topic, Compression, Acks, Group, Strategy, Isolation, Producer string

	Login             *struct{ Mechanism, User, Password string }
	Topics            []string
	Idempotent        bool
	Records           []record
	Partition         int
	Partitions        int
	Offset            int64
	Count             int
	Timestamp         int64
	Config            map[string]string
	SessionTimeoutMs  int `json:"session_timeout_ms"`
	ReplicationFactor int `json:"replication_factor"`
}

type driver struct {
	seeds  []string
	login  sasl.Mechanism
	member *member
}

func (d *driver) dialer() *kafka.Dialer {
	return &kafka.Dialer{ClientID: fmt.Sprint("kafka-go-", os.Getpid()), SASLMechanism: d.login, Timeout: 10 * time.Second}
}

// transport is new for each call, since it answers Metadata from a cache.
func (d *driver) transport() *kafka.Transport {
	return &kafka.Transport{SASL: d.login, MetadataTTL: time.Second}
}

func (d *driver) start(c call) (result any, err error) {
	d.seeds = strings.Split(c.Bootstrap, ",")
	if c.Login != nil {
		switch c.Login.Mechanism {
		case "PLAIN":
			d.login = plain.Mechanism{Username: c.Login.User, Password: c.Login.Password}
		case "SCRAM-SHA-256":
			d.login, err = scram.Mechanism(scram.SHA256, c.Login.User, c.Login.Password)
		case "SCRAM-SHA-512":
			d.login, err = scram.Mechanism(scram.SHA512, c.Login.User, c.Login.Password)
		default:
			err = unsupported("has no mechanism for tokens")
		}
	}
	version := "?"
	if info, ok := debug.ReadBuildInfo(); ok {
		for _, module := range info.Deps {
			if module.Path == "github.com/segmentio/kafka-go" {
				version = strings.TrimPrefix(module.Version, "v")
			}
		}
	}
	return map[string]any{"version": version, "reads_empty": false}, err
}

func (d *driver) produce(ctx context.Context, c call) (any, error) {
	if c.Idempotent {
		return nil, unsupported("its Writer is not idempotent")
	}
	sent := make([]kafka.Message, len(c.Records))
	for i, one := range c.Records {
		sent[i] = kafka.Message{
			Partition: one.Partition, Key: one.Key, Value: one.Value, Time: time.UnixMilli(one.Timestamp), WriterData: i,
		}
		for _, raw := range one.Headers {
			var header kafka.Header
			if err := json.Unmarshal(raw, &[]any{&header.Key, &header.Value}); err != nil {
				return nil, err
			}
			sent[i].Headers = append(sent[i].Headers, header)
		}
	}
	codecs := map[string]kafka.Compression{"gzip": kafka.Gzip, "snappy": kafka.Snappy, "lz4": kafka.Lz4, "zstd": kafka.Zstd}
	acks := map[string]kafka.RequiredAcks{"0": kafka.RequireNone, "1": kafka.RequireOne, "all": kafka.RequireAll}
	placed := make([][2]int64, len(sent))
	transport := d.transport()
	defer transport.CloseIdleConnections()
	writer := &kafka.Writer{
		Addr: kafka.TCP(d.seeds...), Transport: transport, Topic: c.Topic, Compression: codecs[c.Compression],
		RequiredAcks: acks[c.Acks], BatchSize: 1000, BatchTimeout: 20 * time.Millisecond, MaxAttempts: 60,
		Balancer: kafka.BalancerFunc(func(message kafka.Message, _ ...int) int { return message.Partition }),
		Completion: func(written []kafka.Message, _ error) {
			for _, one := range written {
				placed[one.WriterData.(int)] = [2]int64{int64(one.Partition), one.Offset}
			}
		},
	}
	return placed, errors.Join(writer.WriteMessages(ctx, sent...), writer.Close())
}

func recordOf(one kafka.Message) record {
	headers := []json.RawMessage{}
	for _, found := range one.Headers {
		raw, _ := json.Marshal([]any{found.Key, found.Value})
		headers = append(headers, raw)
	}
	return record{one.Partition, one.Offset, one.Time.UnixMilli(), one.Key, one.Value, headers}
}

func (d *driver) read(ctx context.Context, c call) (any, error) {
	levels := map[string]kafka.IsolationLevel{"read_committed": kafka.ReadCommitted}
	reader := kafka.NewReader(kafka.ReaderConfig{
		Brokers: d.seeds, Dialer: d.dialer(), Topic: c.Topic, Partition: c.Partition, MaxWait: 500 * time.Millisecond,
		IsolationLevel: levels[c.Isolation], ErrorLogger: log.Default(),
	})
	defer reader.Close()
	if err := reader.SetOffset(c.Offset); err != nil {
		return nil, err
	}
	found := []record{}
	for len(found) < c.Count {
		message, err := reader.FetchMessage(ctx)
		var unreached *net.OpError
		// The proxy of a dead node accepts a connection and resets it, which may show only after the dial.
		isDown := errors.As(err, &unreached) && (unreached.Op == "dial" || errors.Is(err, syscall.ECONNRESET))
		if isDown && ctx.Err() == nil {
			continue // The Reader reports a leader that is down for more than a second, and keeps trying.
		}
		if err != nil {
			return nil, fmt.Errorf("%d of %d records came: %w", len(found), c.Count, err)
		}
		found = append(found, recordOf(message))
	}
	return found, nil
}

func (d *driver) offsets(ctx context.Context, c call) (any, error) {
	leader, err := d.dialer().DialLeader(ctx, "tcp", d.seeds[0], c.Topic, c.Partition)
	if err != nil {
		return nil, err
	}
	defer leader.Close()
	if c.Call == "offset_for_time" {
		return leader.ReadOffset(time.UnixMilli(c.Timestamp))
	}
	first, last, err := leader.ReadOffsets()
	return [2]int64{first, last}, err
}

func (d *driver) answer(c call) (any, error) {
	ctx, cancel := context.WithTimeout(context.Background(), callTimeout)
	defer cancel()
	if c.Producer != "" {
		return nil, unsupported("its Writer and Reader have no transactions")
	}
	switch c.Call {
	case "start":
		return d.start(c)
	case "produce":
		return d.produce(ctx, c)
	case "read":
		return d.read(ctx, c)
	case "read_paused":
		return nil, unsupported("cannot pause")
	case "ends", "offset_for_time":
		return d.offsets(ctx, c)
	case "join":
		return nil, d.join(c)
	case "follow":
		return nil, unsupported("its Reader sends no rack")
	case "commit":
		return nil, d.member.commit(ctx)
	case "leave":
		return nil, d.member.reader.Close()
	}
	transport := d.transport()
	defer transport.CloseIdleConnections()
	client := &kafka.Client{Addr: kafka.TCP(d.seeds...), Transport: transport}
	if c.Call == "state" {
		return d.member.state(ctx, client), nil
	}
	return administer(ctx, client, c)
}

func main() {
	d := &driver{}
	lines := bufio.NewReaderSize(os.Stdin, 1<<20)
	answers := json.NewEncoder(os.Stdout)
	for {
		line, err := lines.ReadBytes('\n')
		if err != nil {
			return
		}
		var c call
		if err := json.Unmarshal(line, &c); err != nil {
			panic(err)
		}
		result, err := d.answer(c)
		if why, is := err.(unsupported); is {
			answers.Encode(map[string]any{"unsupported": why})
		} else if err != nil {
			answers.Encode(map[string]any{"error": err.Error()})
		} else {
			answers.Encode(map[string]any{"result": result})
		}
	}
}
