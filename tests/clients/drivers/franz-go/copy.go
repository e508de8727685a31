// An application that copies a topic in transactions.
package main

import (
	"context"
	"log"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

func (d *driver) copy(c call) error {
	session, err := kgo.NewGroupTransactSession(d.with([]kgo.Opt{
		kgo.TransactionalID(c.TransactionalID), kgo.TransactionTimeout(time.Duration(c.TimeoutMs) * time.Millisecond),
		kgo.ConsumerGroup(c.Group), kgo.ConsumeTopics(c.Topics...), kgo.ServerSideBalancer(),
		kgo.FetchIsolationLevel(kgo.ReadCommitted()), kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()),
		kgo.RequireStableFetchOffsets(),
	})...)
	if err != nil {
		return err
	}
	go func() {
		for {
			if err := copySome(session, c.Topic); err != nil {
				log.Fatal(err)
			}
		}
	}()
	return nil
}

func copySome(session *kgo.GroupTransactSession, target string) error {
	ctx := context.Background()
	var copies []*kgo.Record
	session.PollFetches(ctx).EachRecord(func(one *kgo.Record) {
		copies = append(copies, &kgo.Record{Topic: target, Value: one.Value})
	})
	if err := session.Begin(); err != nil {
		return err
	}
	_, err := session.End(ctx, session.ProduceSync(ctx, copies...).FirstErr() == nil)
	return err
}
