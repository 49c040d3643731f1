// Figures of networks for GET /metrics. They are the same in every isolate, so they do not have its name.

import { PRIORITIES } from '../../protocol/core/priority-queue.ts'
import { METRICS_NETWORKS_MAX } from '../../protocol/core/trace/limits.ts'
import { STATUSES } from '../../protocol/network/health.ts'
import { METRICS_FIGURES_MS, REGISTRY_ANSWER_MS } from '../../protocol/network/limits.ts'
import type { EdgeContext } from '../core/feature.ts'
import { type FiguresPage, type Labels, labels } from '../core/metrics/prometheus.ts'
import { askFigures, type NetworkFigures } from './health.ts'
import { Shared } from './response-cache.ts'

const known = new Shared<NetworkFigures>(METRICS_NETWORKS_MAX, REGISTRY_ANSWER_MS + 1_000)

export async function writeNetworks(
  c: EdgeContext,
  page: FiguresPage,
  names: readonly string[],
): Promise<void> {
  const networks = await Promise.all(
    names.map((network) => known.get(network, METRICS_FIGURES_MS, () => askFigures(c, network))),
  )
  const one = (name: string, help: string, value: (of: NetworkFigures) => number) =>
    page.sharedGauge(
      name,
      help,
      networks.map((of): [Labels, number] => [labels({ network: of.health.network }), value(of)]),
    )
  const each = (
    name: string,
    help: string,
    label: string,
    values: (of: NetworkFigures) => Readonly<Record<string, number>>,
  ) =>
    page.sharedGauge(
      name,
      help,
      networks.flatMap((of) =>
        Object.entries(values(of)).map(([value, number]): [Labels, number] => [
          labels({ network: of.health.network, [label]: value }),
          number,
        ]),
      ),
    )
  each('waypost_network_health', 'Health of a network: 1 for its current status.', 'status', ({ health }) =>
    Object.fromEntries(STATUSES.map((status) => [status, Number(status === health.status)])),
  )
  one(
    'waypost_network_registries_missing',
    'Registries that did not answer: what they know is missing.',
    (of) => of.missing,
  )
  one('waypost_network_peers', 'Different peers in rooms.', ({ health }) => health.peers)
  one('waypost_network_rooms', 'Rooms with members.', ({ health }) => health.rooms)
  each('waypost_network_links', 'Links that both ends report.', 'path', ({ health: { links } }) => {
    const { direct, relay } = links
    return { direct, relay }
  })
  one('waypost_network_mailboxes', 'Mailboxes.', ({ mail }) => mail.mailboxes)
  each('waypost_network_letters', 'Stored envelopes, by priority.', 'priority', ({ mail }) =>
    Object.fromEntries(PRIORITIES.map((priority) => [priority, mail.gauges.byPriority[priority]])),
  )
  one('waypost_network_letter_bytes', 'Their bytes.', ({ mail }) => mail.gauges.bytes)
  each(
    'waypost_network_dht_shards',
    'Shards of the DHT, and those that have split.',
    'state',
    ({ health: { dht } }) => {
      const { shards, splits } = dht
      return { whole: shards, split: splits }
    },
  )
  one(
    'waypost_network_dht_records',
    'Records and providers in the DHT, of its first region.',
    ({ health }) => health.dht.records,
  )
  one('waypost_network_dht_bytes', 'What it has on disks, in all regions.', ({ health }) => health.dht.bytes)
}
