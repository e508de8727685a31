// The calls of administration.
package main

import (
	"context"
	"fmt"
	"slices"

	"github.com/segmentio/kafka-go"
)

func administer(ctx context.Context, client *kafka.Client, c call) (any, error) {
	switch c.Call {
	case "create_topic", "delete_topic", "add_partitions":
		return nil, changeTopic(ctx, client, c)
	case "list_topics", "describe_topic", "describe_cluster":
		return describe(ctx, client, c)
	case "describe_config", "alter_config":
		return configure(ctx, client, c)
	case "list_groups":
		found, err := client.ListGroups(ctx, &kafka.ListGroupsRequest{})
		if err != nil {
			return nil, err
		}
		names := []string{}
		for _, group := range found.Groups {
			names = append(names, group.GroupID)
		}
		return names, found.Error
	case "describe_group":
		group, err := describeGroup(ctx, client, c.Group)
		return map[string]any{"state": group.GroupState, "members": len(group.Members)}, err
	case "delete_group":
		found, err := client.DeleteGroups(ctx, &kafka.DeleteGroupsRequest{GroupIDs: []string{c.Group}})
		if err != nil {
			return nil, err
		}
		return nil, found.Errors[c.Group]
	case "delete_records":
		return nil, unsupported("has no call to delete records")
	}
	return nil, fmt.Errorf("no call %s", c.Call)
}

func changeTopic(ctx context.Context, client *kafka.Client, c call) error {
	switch c.Call {
	case "create_topic":
		topic := kafka.TopicConfig{Topic: c.Topic, NumPartitions: c.Partitions, ReplicationFactor: c.ReplicationFactor}
		for name, value := range c.Config {
			topic.ConfigEntries = append(topic.ConfigEntries, kafka.ConfigEntry{ConfigName: name, ConfigValue: value})
		}
		found, err := client.CreateTopics(ctx, &kafka.CreateTopicsRequest{Topics: []kafka.TopicConfig{topic}})
		if err != nil {
			return err
		}
		return found.Errors[c.Topic]
	case "delete_topic":
		found, err := client.DeleteTopics(ctx, &kafka.DeleteTopicsRequest{Topics: []string{c.Topic}})
		if err != nil {
			return err
		}
		return found.Errors[c.Topic]
	}
	topics := []kafka.TopicPartitionsConfig{{Name: c.Topic, Count: int32(c.Partitions)}}
	found, err := client.CreatePartitions(ctx, &kafka.CreatePartitionsRequest{Topics: topics})
	if err != nil {
		return err
	}
	return found.Errors[c.Topic]
}

func describe(ctx context.Context, client *kafka.Client, c call) (any, error) {
	found, err := client.Metadata(ctx, &kafka.MetadataRequest{})
	if err != nil {
		return nil, err
	}
	if c.Call == "describe_cluster" {
		return slices.Sorted(slices.Values(idsOf(found.Brokers))), nil
	}
	names := []string{}
	for _, topic := range found.Topics {
		names = append(names, topic.Name)
		if topic.Name == c.Topic {
			partitions := [][4]any{}
			for _, one := range topic.Partitions {
				partitions = append(partitions, [4]any{one.ID, one.Leader.ID, idsOf(one.Replicas), idsOf(one.Isr)})
			}
			return partitions, topic.Error
		}
	}
	if c.Call == "describe_topic" {
		return nil, kafka.UnknownTopicOrPartition
	}
	return names, nil
}

func idsOf(brokers []kafka.Broker) (ids []int) {
	for _, broker := range brokers {
		ids = append(ids, broker.ID)
	}
	return ids
}

func configure(ctx context.Context, client *kafka.Client, c call) (any, error) {
	if c.Call == "alter_config" {
		topic := kafka.IncrementalAlterConfigsRequestResource{ResourceType: kafka.ResourceTypeTopic, ResourceName: c.Topic}
		for name, value := range c.Config {
			topic.Configs = append(topic.Configs, kafka.IncrementalAlterConfigsRequestConfig{Name: name, Value: value})
		}
		resources := []kafka.IncrementalAlterConfigsRequestResource{topic}
		found, err := client.IncrementalAlterConfigs(ctx, &kafka.IncrementalAlterConfigsRequest{Resources: resources})
		if err != nil {
			return nil, err
		}
		return nil, found.Resources[0].Error
	}
	resources := []kafka.DescribeConfigRequestResource{{ResourceType: kafka.ResourceTypeTopic, ResourceName: c.Topic}}
	found, err := client.DescribeConfigs(ctx, &kafka.DescribeConfigsRequest{Resources: resources})
	if err != nil {
		return nil, err
	}
	config := map[string]string{}
	for _, one := range found.Resources[0].ConfigEntries {
		config[one.ConfigName] = one.ConfigValue
	}
	return config, found.Resources[0].Error
}

func describeGroup(ctx context.Context, client *kafka.Client, group string) (kafka.DescribeGroupsResponseGroup, error) {
	found, err := client.DescribeGroups(ctx, &kafka.DescribeGroupsRequest{GroupIDs: []string{group}})
	if err != nil {
		return kafka.DescribeGroupsResponseGroup{}, err
	}
	return found.Groups[0], found.Groups[0].Error
}
