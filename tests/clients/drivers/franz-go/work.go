// A worker of a share group.
package main

import (
	"context"
	"fmt"
	"os"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

func (d *driver) work(c call) error {
	file, err := os.OpenFile(c.File, os.O_APPEND|os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	var hasFailed atomic.Bool
	client, err := d.client(
		kgo.ShareGroup(c.Group), kgo.ConsumeTopics(c.Topic), kgo.ShareMaxRecords(5),
		kgo.ShareAckCallback(func(_ *kgo.Client, results kgo.ShareAckResults) {
			hasFailed.CompareAndSwap(false, !results.Ok())
		}),
	)
	if err != nil {
		return err
	}
	note := func(event string, records []*kgo.Record) {
		for _, one := range records {
			fmt.Fprintf(file, "%s %s %d %d\n", event, one.Value, os.Getpid(), time.Now().UnixMilli())
		}
	}
	go func() {
		for ctx := context.Background(); ; {
			records := client.PollFetches(ctx).Records()
			note("got", records)
			time.Sleep(50 * time.Millisecond)
			hasFailed.Store(false)
			note("done", records)
			client.MarkAcks(kgo.AckAccept)
			if client.FlushAcks(ctx) == nil && !hasFailed.Load() {
				note("accepted", records)
			}
		}
	}()
	return nil
}
