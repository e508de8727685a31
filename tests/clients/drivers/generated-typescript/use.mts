// Produces, fetches, consumes in a group and works a queue with the generated types, and prints what it has read.
import createClient from "openapi-fetch";
import type { paths } from "./kraft.js";

declare const process: { argv: string[] };
const [baseUrl, topic] = process.argv.slice(2);
const client = createClient<paths, "application/json">({ baseUrl });
client.use({
  async onResponse({ response }) {
    if (!response.ok) throw new Error(`${response.url}: ${await response.text()}`);
  },
});
const cluster_id = "-";
const timeout = 30_000;

const produced = await client.POST("/v3/clusters/{cluster_id}/topics/{topic}/records", {
  params: { path: { cluster_id, topic } },
  body: { key: { type: "STRING", data: "ann" }, value: { type: "JSON", data: "lamp" } },
});
console.log("produced", "offset" in produced.data! && produced.data.offset);

const fetched = await client.GET("/v3/clusters/{cluster_id}/topics/{topic}/partitions/{partition}/records", {
  params: { path: { cluster_id, topic, partition: 0 }, query: { offset: "earliest" } },
});
console.log("fetched", fetched.data!.records[0].key?.data);

for (const partition of ["-", "0"]) {
  const consumed = await client.POST("/v3/clusters/{cluster_id}/topics/{topic}/partitions/{partition}/records:consume", {
    params: { path: { cluster_id, topic, partition } },
    body: { from_beginning: true },
  });
  console.log("consumed", consumed.data!.partition_data_list[0].records![0].key?.data);
}

const path = { group: `group-${topic}`, instance: "one" };
await client.POST("/consumers/{group}", { params: { path }, body: { name: "one", "auto.offset.reset": "earliest" } });
await client.POST("/consumers/{group}/instances/{instance}/subscription", { params: { path }, body: { topics: [topic] } });
const polled = await client.GET("/consumers/{group}/instances/{instance}/records", {
  params: { path, query: { format: "auto", timeout } },
});
console.log("polled", polled.data!.partition_data_list[0].records[0].key?.data);
await client.DELETE("/consumers/{group}/instances/{instance}", { params: { path } });

const params = { path: { cluster_id, group: `queue-${topic}` } };
const acquired = await client.POST("/v3/clusters/{cluster_id}/share-groups/{group}/records:acquire", {
  params,
  body: { topics: [topic], timeout },
});
const [job] = acquired.data!.records;
console.log("acquired", job.key?.data);
const acknowledged = await client.POST("/v3/clusters/{cluster_id}/share-groups/{group}/records:acknowledge", {
  params,
  body: { accept: [job.receipt] },
});
console.log("accepted", acknowledged.data!.successes.length);
