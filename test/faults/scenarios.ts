// The scenarios: who takes part, and which faults happen. All durations are in seconds.
//
// A scenario costs little CPU time but much waiting, so each one overlaps its faults and lasts
// about a minute and a half. Some outages are shorter than the 30-second grace period, and some are
// longer. The seed chooses the affected actors, the kinds of fault and their exact lengths.

import { TOKEN_SECRET } from '../support/clients/tokens.ts'
import type { Actor, ActorOptions } from './clients/actor.ts'
import { type Activity, ROOM_ACTIVITIES } from './clients/workload.ts'
import { type Nemesis, OUTAGES } from './nemesis.ts'
import type { Scenario } from './run-scenario.ts'

const MESSAGING: readonly Activity[] = [...ROOM_ACTIVITIES, 'mail', 'topic']
const EVERYTHING: readonly Activity[] = [...MESSAGING, 'edit', 'post', 'dht', 'vote']

const CLOCK_OFFSETS_MS = [10, -10, 24 * 60, -24 * 60, 0].map((minutes) => minutes * 60_000)

/**
 * Returns five actors. Two use only the relay, two have a direct link, and one joins no room, and
 * uses only mail.
 */
function mixed(activities = EVERYTHING, direct: 'tcp' | 'webrtc' = 'tcp'): ActorOptions[] {
  return [
    { name: 'ada', transport: 'relay', activities },
    { name: 'bob', transport: 'relay', activities },
    { name: 'cyd', transport: direct, activities },
    { name: 'dan', transport: direct, activities },
    { name: 'hermit', transport: 'relay', activities: ['mail'], callsPerSecond: 0.3 },
  ]
}

/** Runs a sequence of faults for each actor, all at the same time. */
const forEach = (
  actors: readonly Actor[],
  inject: (actor: Actor, index: number) => Promise<unknown>,
) => Promise.all(actors.map(inject))

function briefFault(nemesis: Nemesis, actor: Actor, secondsMax = 10): Promise<void> {
  const { random } = nemesis
  return nemesis.network(
    actor,
    random.pick([...OUTAGES, 'refuse', 'delay', 'throttle']),
    random.between(0.5, secondsMax),
  )
}

/**
 * Stalls and breaks direct links in three situations: while the edge works, while they are a peer's
 * only connection, and while the edge is unreachable too.
 */
function directLinkFaults(transport: 'tcp' | 'webrtc'): Scenario {
  return {
    actors: ['ada', 'bob', 'cyd', 'dan'].map((name) => ({
      name,
      transport,
      activities: [...MESSAGING, 'edit', 'post'],
    })),
    async inject(nemesis) {
      const { random } = nemesis
      const [offline, isolated, flaky] = random.shuffled(nemesis.actors) as [Actor, Actor, Actor]
      const breakLinks = (actor: Actor, secondsMax: number) =>
        nemesis.directLinks(
          actor,
          random.pick(['stalled', 'cut'] as const),
          random.between(0.5, secondsMax),
        )

      await Promise.all([
        nemesis.network(offline, random.pick(OUTAGES), 55),
        nemesis.wait(42).then(() => breakLinks(offline, 8)),
        nemesis.wait(15).then(() => nemesis.isolate(isolated, random.between(20, 42))),
        nemesis.repeat(50, 20, () => breakLinks(flaky, 10)),
      ])
    },
  }
}

/**
 * Two logged-in users with two devices each, on a closed edge. They mail each other by user id, and
 * edit a document of which both are members.
 */
const USERS = {
  vars: { TOKEN_SECRET, ACCESS_LEASE_MS: 16_000 },
  actors: ['ada', 'bob'].flatMap((identity): ActorOptions[] => {
    const user = { identity, hasLogin: true, callsPerSecond: 1.5 }
    return [
      {
        ...user,
        name: `${identity}-laptop`,
        transport: 'tcp',
        activities: ['unicast', 'mail', 'edit', 'post'],
      },
      {
        ...user,
        name: `${identity}-phone`,
        transport: 'relay',
        activities: ['mail', 'edit', 'post'],
      },
    ]
  }),
}

/**
 * The short version for CI: one outage longer than the grace period, overlapping with a few faults
 * of every other kind.
 */
export const SHORT_SCENARIO: Scenario = {
  actors: mixed([...MESSAGING, 'edit', 'post']).map((actor) => ({ callsPerSecond: 2, ...actor })),
  async inject(nemesis) {
    const [ada, bob, cyd, dan, hermit] = nemesis.actors as [Actor, Actor, Actor, Actor, Actor]
    const others = async () => {
      await Promise.all([nemesis.network(bob, 'refuse', 1), nemesis.directLinks(dan, 'stalled', 6)])
      await Promise.all([
        nemesis.network(cyd, 'refuse', 8),
        nemesis.crash(hermit, 2),
        nemesis.reload(bob),
      ])

      await Promise.all([nemesis.freeze(dan, 6), nemesis.network(bob, 'stall', 4)])
      await nemesis.wait(4)
      await nemesis.killEdge(1)
    }

    await Promise.all([nemesis.network(ada, 'refuse', 36), others()])
  },
}

export const SCENARIOS: Readonly<Record<string, Scenario>> = {
  /**
   * Connections to the edge suffer many short faults, while rooms, topics and documents are opened
   * and closed.
   */
  'flaky-network': {
    actors: mixed([...EVERYTHING, 'churn']),
    inject: (nemesis) =>
      forEach(nemesis.actors, (actor) => nemesis.repeat(55, 14, () => briefFault(nemesis, actor))),
  },

  /** Presence never changes here, so no later update can mask a lost one. */
  'constant-presence': {
    actors: mixed(['unicast', 'broadcast', 'request', 'stream']).slice(0, 4),
    inject: (nemesis) =>
      forEach(nemesis.random.shuffled(nemesis.actors), async (actor, index) => {
        if (index < 2) {
          await nemesis.isolate(actor, nemesis.random.between(27, 38))
        }

        await nemesis.repeat(index < 2 ? 15 : 50, 10, () =>
          nemesis.network(actor, 'refuse', nemesis.random.between(0.2, 4)),
        )
      }),
  },

  /**
   * The outages range from much shorter than the grace period to much longer, and include lengths
   * just below and just above it.
   */
  outages: {
    actors: mixed(),
    inject: (nemesis) =>
      forEach(nemesis.random.shuffled(nemesis.actors), async (actor, index) => {
        await nemesis.wait(nemesis.random.between(0, 8))
        const seconds = [12, 24, 31, 42, 62][index]! + nemesis.random.between(0, 5)
        await nemesis.network(actor, nemesis.random.pick(OUTAGES), seconds)
      }),
  },

  'edge-restarts': {
    actors: mixed(),
    async inject(nemesis) {
      for (const seconds of nemesis.random.shuffled([0, 0, 3, 12, 36])) {
        await (seconds > 0 && nemesis.random.next() < 0.4
          ? nemesis.freezeEdge(seconds)
          : nemesis.killEdge(seconds))
        await nemesis.wait(nemesis.random.between(1, 9))
      }
    },
  },

  /**
   * Several laptops go to sleep. Three of them have direct links to each other, which stay open
   * because they share a document.
   */
  sleep: {
    actors: mixed().map((actor) => (actor.name === 'bob' ? { ...actor, transport: 'tcp' } : actor)),
    inject: (nemesis) =>
      forEach(nemesis.random.shuffled(nemesis.actors), async (actor, index) => {
        await nemesis.wait(nemesis.random.between(0, 10))
        await nemesis.freeze(actor, [4, 18, 26, 36, 62][index]! + nemesis.random.between(0, 4))
      }),
  },

  /** Clients are killed, or close in the middle of their work. */
  crashes: {
    actors: mixed(),
    inject: (nemesis) =>
      nemesis.repeat(45, 7, () => {
        const actor = nemesis.random.pick(nemesis.actors)
        return nemesis.random.next() < 0.35
          ? nemesis.reload(actor)
          : nemesis.crash(actor, nemesis.random.pick([0, 0, 5]))
      }),
  },

  blackout: {
    actors: mixed(),
    async inject(nemesis) {
      for (let count = 0; count < 2; count++) {
        await nemesis.wait(nemesis.random.between(5, 12))
        await nemesis.blackout()
      }
    },
  },

  /** Clocks are wrong from the start, and then jump in both directions while the clients run. */
  clocks: {
    actors: mixed().map((actor, index) => ({
      ...actor,
      clockOffsetMs: CLOCK_OFFSETS_MS[index]!,
    })),
    inject: (nemesis) =>
      forEach(nemesis.actors, (actor) =>
        nemesis.repeat(45, 20, async () => {
          await nemesis.setClock(actor, nemesis.random.pick(CLOCK_OFFSETS_MS))
          if (nemesis.random.next() < 0.4) {
            await nemesis.network(actor, 'refuse', 2)
          }
        }),
      ),
  },

  /**
   * Tokens last 20 seconds. They expire during outages, and the token server also fails at times.
   */
  tokens: {
    actors: mixed(),
    vars: { TOKEN_SECRET, ACCESS_LEASE_MS: 16_000 },
    async inject(nemesis) {
      const faults = nemesis.random.shuffled([
        (actor: Actor) => nemesis.network(actor, 'blackhole', 28),
        (actor: Actor) => nemesis.freeze(actor, 28),
        (actor: Actor) => nemesis.failTokenServer(actor, 35),
        (actor: Actor) =>
          Promise.all([
            nemesis.failTokenServer(actor, 15),
            nemesis.wait(3).then(() => nemesis.crash(actor, 1)),
          ]),
        (actor: Actor) => nemesis.wait(10).then(() => nemesis.failTokenServer(actor, 8)),
      ])

      await forEach(nemesis.actors, (actor, index) => faults[index]!(actor))
      await nemesis.wait(12)
      await nemesis.killEdge(22)
    },
  },

  /** The edge's objects hibernate, including while a client is offline. */
  hibernation: {
    actors: mixed(),
    async inject(nemesis) {
      for (const seconds of nemesis.random.shuffled([16, 42])) {
        const outage = nemesis.network(
          nemesis.random.pick(nemesis.actors),
          nemesis.random.pick(OUTAGES),
          seconds,
        )

        await nemesis.wait(2)
        await Promise.all([outage, nemesis.idle(seconds)])
        await nemesis.wait(8)
      }
    },
  },

  /**
   * Rooms with more than ten members use broadcasts and store presence at the edge. The long outage
   * temporarily shrinks this room to nine members.
   */
  'large-room': {
    actors: ['ada', 'bob', 'cyd', 'dan'].map((name) => ({
      name,
      transport: 'relay',
      clients: 3,
      identity: false,
      activities: ['unicast', 'broadcast', 'request', 'presence', 'topic'],
      callsPerSecond: 0.7,
    })),
    inject: (nemesis) =>
      forEach(nemesis.random.shuffled(nemesis.actors), (actor, index) =>
        index === 0
          ? nemesis.wait(10).then(() => nemesis.network(actor, nemesis.random.pick(OUTAGES), 45))
          : nemesis.repeat(55, 20, () => briefFault(nemesis, actor)),
      ),
  },

  'tcp-links': directLinkFaults('tcp'),
  'webrtc-links': directLinkFaults('webrtc'),

  /**
   * Ada uses two tabs on her laptop, a second process that shares the laptop's storage, and a
   * phone.
   */
  devices: {
    actors: [
      {
        name: 'laptop',
        identity: 'ada',
        transport: 'tcp',
        clients: 2,
        activities: [...MESSAGING, 'edit', 'post'],
        callsPerSecond: 2,
      },
      {
        name: 'script',
        identity: 'ada',
        device: 'laptop',
        transport: 'relay',
        activities: ['edit', 'post'],
        callsPerSecond: 0.5,
      },
      {
        name: 'phone',
        identity: 'ada',
        transport: 'relay',
        activities: [...MESSAGING, 'edit', 'post'],
        callsPerSecond: 2,
      },
      { name: 'bob', transport: 'tcp', activities: [...MESSAGING, 'edit', 'post'] },
      { name: 'hermit', transport: 'relay', activities: ['mail'], callsPerSecond: 0.7 },
    ],
    async inject(nemesis) {
      const [laptop, script, phone, bob] = nemesis.actors as [Actor, Actor, Actor, Actor]
      const onLaptop = nemesis.random.shuffled([
        () => nemesis.reload(laptop),
        () => nemesis.reload(laptop),
        () => nemesis.isolate(laptop, 8),
        () => nemesis.freeze(laptop, 6),
      ])

      const disturbLaptop = async () => {
        for (const inject of onLaptop) {
          await inject().then(() => nemesis.wait(nemesis.random.between(3, 9)))
        }

        // After a reload, the Node process becomes the leader for the device's mail and keeps that
        // role until it exits, so crash it last.
        await nemesis.crash(script, 1)
      }

      await Promise.all([
        disturbLaptop(),
        nemesis
          .crash(phone, 6)
          .then(() => nemesis.network(phone, nemesis.random.pick(OUTAGES), 36)),
        nemesis.repeat(45, 20, () => briefFault(nemesis, bob, 6)),
      ])
    },
  },

  /** Each device of two users has a different long fault, and then the edge restarts. */
  'users-outages': {
    ...USERS,
    async inject(nemesis) {
      const { random } = nemesis
      const faults = random.shuffled([
        (actor: Actor) => nemesis.network(actor, random.pick(OUTAGES), 36),
        (actor: Actor) => nemesis.freeze(actor, 28),
        (actor: Actor) => nemesis.failTokenServer(actor, 30),
        (actor: Actor) => nemesis.repeat(35, 10, () => briefFault(nemesis, actor)),
      ])

      await forEach(nemesis.actors, (actor, index) => faults[index]!(actor))
      await nemesis.wait(8)
      await nemesis.killEdge(random.pick([0, 3, 12]))
    },
  },

  /** The devices of two users crash and reload, sometimes while they are offline. */
  'users-crashes': {
    ...USERS,
    inject: (nemesis) =>
      nemesis.repeat(45, 7, async () => {
        const { random } = nemesis
        const actor = random.pick(nemesis.actors)
        const outage = random.next() < 0.3 && nemesis.network(actor, 'refuse', 6)
        await (random.next() < 0.35
          ? nemesis.reload(actor)
          : nemesis.crash(actor, random.pick([0, 0, 5])))
        await outage
      }),
  },

  /**
   * The first of two edges fails for everyone, and later for one client only. Each edge has its own
   * DHT and agreements, so this scenario uses neither feature.
   */
  failover: {
    actors: mixed([...MESSAGING, 'edit', 'post'], 'webrtc'),
    edges: 2,
    async inject(nemesis) {
      const { random } = nemesis
      const seconds = random.between(20, 40)
      const failure = random.next() < 0.5 ? nemesis.killEdge(seconds) : nemesis.freezeEdge(seconds)
      await Promise.all([failure, nemesis.wait(14).then(() => nemesis.killEdge(0, 1))])
      await nemesis.wait(25)
      await nemesis.network(random.pick(nemesis.actors), random.pick(OUTAGES), 12, 0)
    },
  },

  /** Two tabs in a real Chromium connect to a Node peer over WebRTC. */
  browser: {
    actors: [
      {
        name: 'ada',
        transport: 'browser',
        clients: 2,
        activities: [...MESSAGING, 'edit', 'post'],
        callsPerSecond: 1.5,
      },
      {
        name: 'bob',
        transport: 'webrtc',
        activities: [...MESSAGING, 'edit', 'post'],
        callsPerSecond: 2,
      },
      {
        name: 'cyd',
        transport: 'relay',
        activities: [...MESSAGING, 'edit', 'post'],
        callsPerSecond: 2,
      },
    ],
    async inject(nemesis) {
      const browser = nemesis.actor('ada')
      const [offline, asleep] = nemesis.random.shuffled([18, 36]) as [number, number]
      const faults = nemesis.random.shuffled([
        () => nemesis.network(browser, 'refuse', offline),
        () => nemesis.freeze(browser, asleep),
        () => nemesis.directLinks(browser, nemesis.random.pick(['stalled', 'cut'] as const), 5),
        () => nemesis.reload(browser),
        () => nemesis.crash(browser, 0),
      ])

      for (const inject of faults) {
        await inject().then(() => nemesis.wait(nemesis.random.between(2, 6)))
      }
    },
  },
}

const NODES = 3
/** A cluster takes over a dead node's objects when its lease of 20 seconds has expired. */
const TAKEOVER_SECONDS = 25

/**
 * Runs a scenario on a cluster, and keeps destroying nodes while it lasts. The first node is left
 * to `freezeEdge`.
 */
export function onCluster(scenario: Scenario): Scenario {
  return {
    ...scenario,
    nodes: NODES,
    async inject(nemesis) {
      let isOver = false
      const loseNodes = async () => {
        for (let turn = 0; !isOver; turn++) {
          await nemesis.loseNode(1 + (turn % (NODES - 1)), turn % 3 === 2 ? TAKEOVER_SECONDS : 1)
          await nemesis.wait(TAKEOVER_SECONDS)
        }
      }

      const injected = scenario.inject(nemesis).finally(() => {
        isOver = true
      })
      await Promise.all([injected, loseNodes()])
    },
  }
}

/**
 * Returns a scenario in which only the servers have faults, one after the other, so its waits show
 * what such a fault costs the clients.
 */
function eachNode(
  nodes: number,
  inject: (nemesis: Nemesis, index: number) => Promise<void>,
): Scenario {
  return {
    nodes,
    actors: mixed().map((actor) => ({ callsPerSecond: 2, ...actor })),
    async inject(nemesis) {
      for (let index = 0; index < nodes; index++) {
        await inject(nemesis, index)
        await nemesis.wait(nodes > 1 ? TAKEOVER_SECONDS : 10)
      }
    },
  }
}

export const SELF_HOSTED_SCENARIOS: Readonly<Record<string, Scenario>> = {
  'server-crash': eachNode(1, (nemesis) => nemesis.killEdge(0)),
  'server-restart': eachNode(1, (nemesis, index) => nemesis.restartNode(index)),
  'node-loss': eachNode(NODES, (nemesis, index) => nemesis.loseNode(index, 1)),
  'rolling-restart': eachNode(NODES, (nemesis, index) => nemesis.restartNode(index)),
}
