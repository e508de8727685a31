// A member of a group.
package main

import (
	"context"
	"errors"
	"io"
	"sync"
	"time"

	"github.com/segmentio/kafka-go"
)

type member struct {
	reader   *kafka.Reader
	mutex    sync.Mutex
	arrived  []kafka.Message
	reported []kafka.Message
}

func (d *driver) join(c call) error {
	if c.Strategy == "cooperative" {
		return unsupported("has no cooperative rebalancing")
	}
	d.member = &member{reader: kafka.NewReader(kafka.ReaderConfig{
		Brokers: d.seeds, Dialer: d.dialer(), GroupID: c.Group, GroupTopics: c.Topics, MaxWait: 500 * time.Millisecond,
		HeartbeatInterval: 500 * time.Millisecond, JoinGroupBackoff: 500 * time.Millisecond,
		SessionTimeout: time.Duration(c.SessionTimeoutMs) * time.Millisecond,
	})}
	go d.member.run()
	return nil
}

func (m *member) run() {
	for {
		message, err := m.reader.FetchMessage(context.Background())
		if errors.Is(err, io.EOF) {
			return
		}
		if err == nil {
			m.mutex.Lock()
			m.arrived = append(m.arrived, message)
			m.mutex.Unlock()
		}
	}
}

func (m *member) state(ctx context.Context, client *kafka.Client) any {
	m.mutex.Lock()
	records := []record{}
	for _, message := range m.arrived {
		records = append(records, recordOf(message))
	}
	m.reported, m.arrived = append(m.reported, m.arrived...), nil
	m.mutex.Unlock()
	return map[string]any{"assignment": m.assignment(ctx, client), "records": records}
}

// assignment asks the coordinator, since a Reader does not show its partitions; empty while there is none.
func (m *member) assignment(ctx context.Context, client *kafka.Client) [][2]any {
	assignment, config := [][2]any{}, m.reader.Config()
	group, err := describeGroup(ctx, client, config.GroupID)
	if err != nil {
		return assignment
	}
	for _, one := range group.Members {
		for _, topic := range one.MemberAssignments.Topics {
			for _, partition := range topic.Partitions {
				if one.ClientID == config.Dialer.ClientID {
					assignment = append(assignment, [2]any{topic.Topic, partition})
				}
			}
		}
	}
	return assignment
}

// commit tries again as an application must: a Reader gives up while its group finds a new coordinator.
func (m *member) commit(ctx context.Context) error {
	for {
		err := m.reader.CommitMessages(ctx, m.reported...)
		if err == nil || ctx.Err() != nil {
			return err
		}
		time.Sleep(200 * time.Millisecond)
	}
}
