// Measures both sides of a trade-off. The less a sender hands to the network at once, the sooner an
// urgent message gets through a slow link, but the longer a burst takes on a fast one.

import {
  type Benchmark,
  caveatsOf,
  inTurns,
  type Row,
  samplesOf,
  sleep,
  WAYPOST,
  within,
} from './benchmark.ts'
import { BROADBAND, FIBRE, NEXT_DOOR } from './internet.ts'
import type { Conditions } from './network.ts'
import type { Burst } from './pages/traffic.ts'
import { openHosts, type Visit } from './visits.ts'

const LIBRARIES = [WAYPOST, 'PeerJS', 'Trystero'] as const
const SLOW_UPLINK: Conditions = { ...BROADBAND, upBytesPerSecond: 2_000_000 / 8 }

const BURSTS = {
  small: { count: 2_000, messageBytes: 100 },
  large: { count: 300, messageBytes: 10_000 },
} satisfies Record<string, Burst>

/** By this time, the queues have filled, and three quarters of the burst are still to be sent. */
const URGENT_AFTER_MS = 3_000
/** A burst that takes longer has stalled, which fails the benchmark. */
const STALLED_MS = 90_000

type Path = 'direct' | 'relay'

async function waitForPath(visit: Visit, path: Path): Promise<void> {
  await visit.timeOf('answered')

  if (path === 'direct') {
    await visit.timeOf('direct')
  }
}

async function timeUrgentMessage({ page }: Visit) {
  const burst = page.evaluate((burst) => trafficGuest.timeBurst(burst, 'low'), BURSTS.large)
  const urgent = sleep(URGENT_AFTER_MS).then(() => page.evaluate(() => trafficGuest.timePing()))
  const [burstMs, urgentMs] = await within(STALLED_MS, 'the burst', Promise.all([burst, urgent]))

  return { burstMs, urgentMs }
}

export const urgentMessage: Benchmark = {
  name: 'urgent',
  async run({ rounds }) {
    await using stack = new AsyncDisposableStack()
    const setups = LIBRARIES.map((library) => ({ library }))
    const hosts = await openHosts(stack, { app: 'traffic', setups, conditions: SLOW_UPLINK })
    if (hosts.internet.caveat !== undefined) {
      throw new Error('only the NAT emulator can limit the uplink of a direct link')
    }

    const measure = async (library: (typeof LIBRARIES)[number], path: Path) => {
      await using visit = await hosts.visit({ library, isUdpBlocked: path === 'relay' })
      await waitForPath(visit, path)
      return await timeUrgentMessage(visit)
    }

    const direct = await inTurns(LIBRARIES, rounds, (library) => measure(library, 'direct'))
    const relayed = await inTurns([WAYPOST], rounds, () => measure(WAYPOST, 'relay'))

    return [
      {
        name: 'urgent/direct',
        title: 'The round trip of an urgent message behind 3 MB at 2 Mbit/s',
        unit: 'ms',
        samples: samplesOf(direct, ({ urgentMs }) => urgentMs),
        goals: [{ max: 250 }],
      },
      {
        name: 'urgent/relay',
        title: 'The same over the relay',
        unit: 'ms',
        samples: samplesOf(relayed, ({ urgentMs }) => urgentMs),
        goals: [{ max: 650 }],
      },
      {
        name: 'urgent/burst',
        title: 'Delivering those 3 MB over the direct link',
        unit: 's',
        samples: samplesOf(direct, ({ burstMs }) => burstMs / 1_000),
        goals: [],
      },
    ]
  },
}

/** Every burst has a new link, so the time includes finding out how fast that link is. */
function sendingBursts(name: string, conditions: Conditions, path: Path): Benchmark {
  return {
    name,
    async run({ rounds }) {
      await using stack = new AsyncDisposableStack()
      const setup = { library: WAYPOST } as const
      const hosts = await openHosts(stack, { app: 'traffic', setups: [setup], conditions })

      const rows: Row[] = []
      for (const [size, burst] of Object.entries(BURSTS)) {
        const samples = await inTurns([WAYPOST], 2 * rounds, async () => {
          await using visit = await hosts.visit({ ...setup, isUdpBlocked: path === 'relay' })
          await waitForPath(visit, path)

          const time = visit.page.evaluate((each) => trafficGuest.timeBurst(each, 'normal'), burst)
          return await within(STALLED_MS, 'the burst', time)
        })

        rows.push({
          name: `${name}/${size}`,
          title: `${burst.count} messages of ${burst.messageBytes} bytes (${name})`,
          unit: 'ms',
          samples,
          goals: [],
          caveats: caveatsOf(hosts.internet.caveat),
        })
      }

      return rows
    },
  }
}

export const bursts = (['direct', 'relay'] as const).flatMap((path) => [
  sendingBursts(`burst/nearby/${path}`, NEXT_DOOR, path),
  sendingBursts(`burst/distant/${path}`, FIBRE, path),
])
