// sarama as a consumer with a rack: calls as JSON lines on stdin, results on stdout. Of the calls in conversation.py it
// has only start, follow and state, and its records have no headers.
package main

import (
	"bufio"
	"encoding/json"
	"fmt"
	"log"
	"os"
	"runtime/debug"
	"strings"
	"sync"

	"github.com/IBM/sarama"
)

type call struct{ Call, Bootstrap, Topic, Rack string }

type record struct {
	Partition int32  `json:"p"`
	Offset    int64  `json:"o"`
	Timestamp int64  `json:"t"`
	Key       []byte `json:"k"`
	Value     []byte `json:"v"`
}

type driver struct {
	seeds   []string
	mutex   sync.Mutex
	records []record
}

func (d *driver) start(c call) any {
	d.seeds = strings.Split(c.Bootstrap, ",")
	version := "?"
	if info, ok := debug.ReadBuildInfo(); ok {
		for _, module := range info.Deps {
			if module.Path == "github.com/IBM/sarama" {
				version = strings.TrimPrefix(module.Version, "v")
			}
		}
	}
	return map[string]any{"version": version, "reads_headers": false}
}

func (d *driver) follow(c call) error {
	config := sarama.NewConfig()
	config.Version = sarama.MaxVersion
	config.RackID = c.Rack
	config.Consumer.IsolationLevel = sarama.ReadCommitted
	consumer, err := sarama.NewConsumer(d.seeds, config)
	if err != nil {
		return err
	}
	partition, err := consumer.ConsumePartition(c.Topic, 0, sarama.OffsetOldest)
	if err != nil {
		return err
	}
	go func() {
		for one := range partition.Messages() {
			d.mutex.Lock()
			d.records = append(d.records, record{one.Partition, one.Offset, one.Timestamp.UnixMilli(), one.Key, one.Value})
			d.mutex.Unlock()
		}
	}()
	return nil
}

func (d *driver) state() any {
	d.mutex.Lock()
	defer d.mutex.Unlock()
	records := append([]record{}, d.records...)
	d.records = nil
	return map[string]any{"records": records}
}

func (d *driver) answer(c call) (any, error) {
	switch c.Call {
	case "start":
		return d.start(c), nil
	case "follow":
		return nil, d.follow(c)
	case "state":
		return d.state(), nil
	}
	return nil, fmt.Errorf("no call %s", c.Call)
}

func main() {
	sarama.Logger = log.Default()
	d := &driver{}
	lines := bufio.NewScanner(os.Stdin)
	answers := json.NewEncoder(os.Stdout)
	for lines.Scan() {
		var c call
		if err := json.Unmarshal(lines.Bytes(), &c); err != nil {
			panic(err)
		}
		if result, err := d.answer(c); err != nil {
			answers.Encode(map[string]any{"error": err.Error()})
		} else {
			answers.Encode(map[string]any{"result": result})
		}
	}
}
