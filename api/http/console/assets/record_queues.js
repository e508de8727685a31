// The state of one record in each queue that reads its topic.

import { queueAddress } from "./addresses.js";
import { badge, element, show } from "./elements.js";
import { count } from "./format.js";
import { jobState } from "./job_cells.js";
import { missingGroups } from "./lags.js";
import { attempt } from "./notices.js";
import { call } from "./request.js";

const GROUPS_MAX = 200; // the most that the list of lags has
const QUEUES_SHOWN = 10;
const AT_ONCE = 5;
const PAUSE_MS = 150; // an arrow key that is held down passes records without requests
const NO_SHARE_GROUP = 40405;

/**
 * Returns `sectionOf(record)`, which makes a section that loads by itself, and stays hidden if no queue reads the topic.
 * Only the groups of this topic are asked, and only until `QUEUES_SHOWN` queues are found. "More" continues from there.
 */
export function createRecordQueues(topic, signal) {
  const consumerGroups = new Set(); // the list of lags does not say which groups are queues, so each is tried once

  /** `[group, state]`, or null if the group is no queue. One queue's error does not hide the others. */
  async function stateIn(group, { partition_id, offset }) {
    try {
      return [
        group,
        jobState(await call("listKraftShareGroupJobs", { group, topic, partition: partition_id, offset }, { signal })),
      ];
    } catch (error) {
      if (error.body?.error_code !== NO_SHARE_GROUP) return [group, [badge("unknown"), " ", error.message]];
      consumerGroups.add(group);
      return null;
    }
  }

  return (record) => {
    const states = element("dl", { class: "facts" });
    const rest = element("div");
    const root = element(
      "section",
      { "aria-label": "Queues", hidden: true },
      element("h2", {}, "Queues"),
      states,
      rest,
    );

    async function load() {
      const lags = await call("listKraftConsumerLags", { topic, limit: GROUPS_MAX }, { signal }).catch((error) => {
        root.hidden = error.status === 403;
        throw error;
      });
      const unlisted =
        lags.total_count > lags.data.length &&
        element(
          "small",
          {},
          `Only the ${GROUPS_MAX} groups with the most lag are checked, of ${count(lags.total_count)}.`,
        );
      await loadMore(
        lags.data.map((one) => one.consumer_group_id).filter((group) => !consumerGroups.has(group)),
        [missingGroups(lags), unlisted].filter(Boolean),
      );
    }

    async function loadMore(groups, remarks) {
      show(rest);
      for (let foundCount = 0; groups.length > 0 && foundCount < QUEUES_SHOWN && root.isConnected;) {
        const found = (await Promise.all(groups.splice(0, AT_ONCE).map((group) => stateIn(group, record)))).filter(
          Boolean,
        );
        for (const [group, state] of found)
          states.append(
            element("dt", {}, element("a", { href: queueAddress(group) }, group)),
            element("dd", {}, state),
          );
        foundCount += found.length;
      }
      show(
        rest,
        groups.length > 0
          ? element("button", { type: "button", onclick: () => loadMore(groups, remarks) }, "More queues")
          : remarks,
      );
      root.hidden = states.children.length + rest.children.length === 0;
    }

    setTimeout(() => root.isConnected && attempt(rest, load), PAUSE_MS);
    return root;
  };
}
