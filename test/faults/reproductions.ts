// A minimal reproduction of each bug that the checker has found. A reproduction throws if the
// guarantee is broken.
//
// Most clients here run in the process of the test, each behind its own proxy. Clients that need to
// be frozen, to have a wrong clock or to exit run as actors instead, as in the scenarios.

import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { hash, randomBytes } from 'node:crypto'
import { once } from 'node:events'
import { setTimeout as sleep } from 'node:timers/promises'
import { openTopic, type Topic } from '../../client/features/topics/index.ts'
import {
  type ReadyRoom,
  type ReadyWaypost,
  type RoomChannel,
  WaypostError,
} from '../../client/index.ts'
import { DEFAULT_TIMEOUT_MS, RECONNECT_GRACE_MS } from '../../protocol/core/base/timeouts.ts'
import { connectInNode } from '../support/clients/node-client.ts'
import { connectByRelay } from '../support/clients/relay-client.ts'
import { FlakyProxy } from '../support/network/flaky-proxy.ts'
import type { Actor } from './clients/actor.ts'
import type { Activity } from './clients/workload.ts'
import { Cluster, within } from './cluster.ts'

interface Client {
  readonly waypost: ReadyWaypost
  readonly proxy: FlakyProxy
}

interface Member extends Client {
  readonly room: ReadyRoom<{ name: string; x?: number }>
  readonly chat: RoomChannel
  readonly received: unknown[]
  /** The room's events about peers, such as `leave`. */
  readonly events: string[]
}

interface Subscriber extends Client {
  readonly topic: Topic
  /** The received messages, with the entry `missed` for each `missed` event. */
  readonly received: unknown[]
}

/** Waits until the condition holds. Throws if it does not hold within `ms`. */
async function until(what: string, condition: () => unknown, ms = 45_000): Promise<void> {
  const deadlineMs = performance.now() + ms
  while (!(await condition())) {
    if (performance.now() > deadlineMs) {
      assert.fail(`expected that ${what} within ${ms / 1_000} s`)
    }

    await sleep(100)
  }
}

/**
 * Resolves to the string `resolved`, to the error's code, or to `still pending` if the call
 * outlasts the default timeout.
 */
async function outcomeOf(call: Promise<unknown>): Promise<string> {
  const settled = call.then(
    () => 'resolved',
    (error) => (error instanceof WaypostError ? error.code : `${error}`),
  )
  const outcome = await within(DEFAULT_TIMEOUT_MS + 10_000, settled)

  return outcome === 'late' ? 'still pending' : outcome
}

async function cutFor(ms: number, ...clients: readonly Client[]): Promise<void> {
  for (const { proxy } of clients) {
    proxy.refuse()
  }

  await sleep(ms)

  for (const { proxy } of clients) {
    proxy.recover()
  }
}

/** A separate edge for one reproduction, together with its clients. */
class Stage {
  readonly cluster: Cluster
  readonly #clients: Client[] = []

  constructor(cluster: Cluster) {
    this.cluster = cluster
  }

  async client({ isDirect = false, identity = '', isOffline = false } = {}): Promise<Client> {
    const proxy = await FlakyProxy.before(this.cluster.edges[0]!.port)
    if (isOffline) {
      proxy.refuse()
    }

    const [url, options] = [
      `${proxy.url}/edge`,
      identity ? { identity, directory: this.cluster.folder } : {},
    ]
    const waypost = await (isDirect
      ? connectInNode(url, { ...options, webrtc: false })
      : connectByRelay(url, options))
    this.#clients.push({ waypost, proxy })

    return { waypost, proxy }
  }

  /** Resolves when all members of a new room see each other. */
  async members(count: number, { isDirect = false } = {}): Promise<[Member, Member, ...Member[]]> {
    const all: Member[] = []
    while (all.length < count) {
      const client = await this.client({ isDirect })
      const room: Member['room'] = await client.waypost.room('room', {
        presence: { name: `peer ${all.length}` },
      }).ready
      all.push({ ...client, room, chat: room.channel('chat'), received: [], events: [] })
    }

    const isReady = ({ presence, via }: Member['room']['peers'][number]) =>
      presence.name && (!isDirect || via === 'direct')
    await until('all members see each other', () =>
      all.every(({ room }) => room.peers.filter(isReady).length === count - 1),
    )

    for (const { room, chat, received, events } of all) {
      chat.on('message', (message) => void received.push(message))
      for (const event of ['join', 'update', 'leave'] as const) {
        room.on(event, () => events.push(event))
      }
    }

    return all as [Member, Member, ...Member[]]
  }

  async subscriber({ isDirect = false } = {}): Promise<Subscriber> {
    const client = await this.client({ isDirect })
    const [topic, received] = [await openTopic(client.waypost, 'news').ready, [] as unknown[]]
    topic.on('message', (message) => received.push(message))
    topic.on('missed', () => received.push('missed'))

    return { ...client, topic, received }
  }

  async actor(
    name: string,
    transport: 'relay' | 'tcp',
    activities: readonly Activity[],
  ): Promise<Actor> {
    const actor = await this.cluster.add({ name, transport, activities, identity: false })
    await this.cluster.open(actor)
    return actor
  }

  async close(): Promise<void> {
    await Promise.all(this.#clients.map(({ waypost }) => waypost.close()))
    await Promise.all(this.#clients.map(({ proxy }) => proxy.close()))
  }
}

/**
 * Three peers open a document in turn and connect directly. Some of them are then frozen until
 * their links are considered dead.
 */
async function sleepWithDocument(
  stage: Stage,
  activities: readonly Activity[],
  sleepers: readonly number[],
) {
  const actors: Actor[] = []
  for (const name of ['ada', 'bob', 'cyd']) {
    actors.push(await stage.actor(name, 'tcp', activities))
    await sleep(2_000)
  }

  await until(
    'the last peer has two direct links',
    async () => (await stage.cluster.snapshots())[2]!.directLinks >= 2,
  )
  await sleep(2_000)

  const thaws = await Promise.all(sleepers.map((index) => actors[index]!.freeze()))
  await sleep(20_000)

  for (const thaw of thaws) {
    thaw()
  }

  await sleep(5_000)
  await stage.cluster.snapshots()
}

const withoutUpdates = ({ events }: Member) => events.filter((event) => event !== 'update')

const REPRODUCTIONS: Readonly<Record<string, (stage: Stage) => Promise<void>>> = {
  'sleep-freezes': (stage) => sleepWithDocument(stage, ['presence', 'edit'], [2]),
  'sleep-freezes-with-one-room': (stage) => sleepWithDocument(stage, ['edit'], [2]),
  'sleep-of-others-freezes': (stage) => sleepWithDocument(stage, ['presence', 'edit'], [0, 1]),

  /**
   * Bob's socket is down for a second, and he sends a message during that time. Ada must still see
   * his presence.
   */
  async 'presence-after-reconnect'(stage) {
    const [ada, bob] = await stage.members(2)
    await Promise.all([cutFor(1_000, bob), sleep(900).then(() => bob.chat.send('Am I back?'))])
    await until('the message arrives', () => ada.received.length > 0)
    assert.deepEqual(ada.room.peers[0]?.presence, { name: 'peer 1' })
  },

  /**
   * A reconnect must only change the peer's state to `reconnecting` and back. It must never appear
   * as a leave followed by a join.
   */
  async 'join-after-reconnect'(stage) {
    const [ada, bob] = await stage.members(2)
    bob.proxy.refuse()
    await until('Bob is reconnecting', () => ada.room.peers[0]?.state === 'reconnecting', 10_000)
    bob.proxy.recover()
    await until('Bob is connected', () => ada.room.peers[0]?.state === 'connected')
    assert.deepEqual(withoutUpdates(ada), [])
  },

  /** Ada's socket breaks while Bob's listener is handling her request. */
  async 'relay-request'(stage) {
    const [ada, bob] = await stage.members(2)
    bob.room.channel('sum').on('message', async () => {
      void cutFor(2_000, ada)
      return sleep(1_000, 3)
    })
    assert.equal(
      await outcomeOf(ada.room.channel('sum').request([1, 2], { to: ada.room.peers[0]! })),
      'resolved',
    )
  },

  /** A request and its reply take the direct link while the edge is unreachable. */
  async 'direct-request'(stage) {
    const [ada] = await stage.members(2, { isDirect: true })
    ada.proxy.refuse()
    await sleep(1_000)
    assert.equal(
      await outcomeOf(ada.chat.request('question', { to: ada.room.peers[0]! })),
      'resolved',
    )
  },

  /**
   * Ada alone is disconnected from the edge. Bob must receive everything that she sends over the
   * direct link during her grace period, and see her leave after it.
   */
  async 'direct-lost'(stage) {
    const [ada, bob] = await stage.members(2, { isDirect: true })
    const seconds = Array.from({ length: RECONNECT_GRACE_MS / 1_000 - 10 }, (_, second) => second)
    ada.proxy.refuse()

    for (const second of seconds) {
      await Promise.all([ada.chat.send(second, { to: ada.room.peers[0]! }), sleep(1_000)])
    }

    assert.deepEqual(bob.received, seconds)
    await until('Ada has left', () => bob.room.peers.length === 0)
  },

  async 'direct-stream'(stage) {
    const [ada, bob] = await stage.members(2, { isDirect: true })
    bob.chat.on('stream', async ({ readable }) =>
      bob.received.push(await new Response(readable).text()),
    )
    ada.proxy.refuse()
    await sleep(1_000)

    const { writable } = await ada.chat.open({ to: ada.room.peers[0]! })
    await new Blob(['hello']).stream().pipeTo(writable)
    await until('Bob has read the stream', () => bob.received.includes('hello'), 15_000)
  },

  /**
   * Bob's socket breaks twice while he moves his cursor, and then he closes. No event may follow
   * his leave.
   */
  async ghost(stage) {
    const [ada, bob] = await stage.members(2, { isDirect: true })
    await Promise.all([
      cutFor(1_000, bob),
      sleep(500).then(() => bob.room.updatePresence({ x: 1 })),
    ])
    await until('Bob is back', () => bob.room.state === 'online')
    bob.proxy.refuse()
    await sleep(500)
    bob.room.updatePresence({ x: 2 })
    await sleep(500)
    await bob.waypost.close()
    await until('Bob has left', () => ada.room.peers.length === 0)
    await sleep(5_000)
    assert.deepEqual([withoutUpdates(ada), ada.events.at(-1)], [['leave'], 'leave'])
  },

  /** Without any fault, a message to one peer must not overtake a broadcast. */
  async 'large-room-order'(stage) {
    const [ada, bob] = await stage.members(11)
    const numbers = Array.from({ length: 40 }, (_, number) => number)
    for (const number of numbers) {
      await ada.chat.send(number, number % 2 === 0 ? {} : { to: bob.waypost.id })
    }

    await until('all messages arrive', () => bob.received.length >= numbers.length)
    assert.deepEqual(bob.received, numbers)
  },

  /**
   * While Ada is offline, her broadcasts must fail, both before and after her grace period has
   * ended. She keeps her list of peers.
   */
  async 'offline-send'(stage) {
    const [ada, bob] = await stage.members(2)
    ada.proxy.refuse()
    await sleep(1_000)

    const early = outcomeOf(ada.chat.send('early'))
    await until('Ada has left', () => bob.room.peers.length === 0, 60_000)
    assert.equal(ada.room.peers.length, 1)

    const late = outcomeOf(ada.chat.send('late', { timeoutMs: 3_000 }))
    for (const outcome of [await early, await late]) {
      assert.match(outcome, /^(timeout|peer-unreachable)$/)
    }
  },

  async 'large-room-send'(stage) {
    const [ada, ...others] = await stage.members(11)
    ada.proxy.refuse()

    const sending = outcomeOf(ada.chat.send('hello'))
    assert.equal(
      await within(1_000, sending),
      'late',
      'the send settled while the sender was offline',
    )

    ada.proxy.recover()
    assert.equal(await sending, 'resolved')
    await until('everyone has the message', () =>
      others.every(({ received }) => received.length === 1),
    )
  },

  async 'missed-broadcast'(stage) {
    const [ada, bob] = await stage.members(12)
    await ada.chat.send('before')
    await Promise.all([cutFor(1_000, bob), sleep(500).then(() => ada.chat.send('meanwhile'))])
    await until('Bob is back', () => bob.room.state === 'online')
    await ada.chat.send('after')
    await until('the last message arrives', () => bob.received.includes('after'))
    assert.deepEqual(bob.received, ['before', 'meanwhile', 'after'])
  },

  /**
   * Peers with a direct link must stay in the room while the edge is unreachable, however long the
   * outage lasts.
   */
  async 'direct-peers'(stage) {
    const [ada, bob] = await stage.members(2, { isDirect: true })
    for (const { proxy } of [ada, bob]) {
      proxy.refuse()
    }

    await sleep(2 * RECONNECT_GRACE_MS)
    assert.deepEqual([withoutUpdates(ada), withoutUpdates(bob)], [[], []])
    await ada.chat.send('to all')
    await ada.chat.send('to Bob', { to: bob.waypost.id })
    await until('both messages arrive', () => bob.received.length === 2, 5_000)
  },

  /**
   * Eve accepts a file and goes offline after the first bytes. The result must say so, even though
   * Bob received the file.
   */
  async 'file-to-all'(stage) {
    const [ada, bob, eve] = await stage.members(3)
    bob.chat.on('file', (file) => outcomeOf(file.accept()))
    eve!.chat.on('file', (file) =>
      outcomeOf(file.accept({ onProgress: () => eve!.proxy.refuse() })),
    )

    const results = await ada.chat.sendFile(new Blob([new Uint8Array(4_000_000)]), {
      timeoutMs: 10_000,
    })
    assert.deepEqual(results.map(({ state }) => state).sort(), ['failed', 'received'])
  },

  /**
   * Ada and Bob send each other a file, and Bob is offline until he has left the room and both have
   * given up their streams.
   */
  async 'file-outage'(stage) {
    const [ada, bob] = await stage.members(2)
    const bytes = randomBytes(4_000_000)
    const started = new Set<Member>()
    const transfers = [ada, bob].map(async (member) => {
      const onProgress = () =>
        started.size < 2 && started.add(member).size === 2 && bob.proxy.refuse()
      const receiving = new Promise<File>((resolve) =>
        member.chat.on('file', (file) => resolve(file.accept({ onProgress }))),
      )
      await member.chat.sendFile(new Blob([bytes]), { to: member.room.peers[0]! })
      assert.ok(bytes.equals(new Uint8Array(await (await receiving).arrayBuffer())))
    })

    assert.equal(await within(3 * RECONNECT_GRACE_MS, Promise.race(transfers)), 'late')
    assert.deepEqual(ada.room.peers, [])
    bob.proxy.recover()
    assert.notEqual(await within(60_000, Promise.all(transfers)), 'late')
  },

  /** The receiver of a file on a direct link sleeps for far longer than the grace period. */
  async 'file-frozen'(stage) {
    const { waypost, proxy } = await stage.client({ isDirect: true })
    const room = await waypost.room('room').ready
    const script = `${import.meta.dirname}/file-receiver.ts`
    const bob = spawn(process.execPath, [script, `${proxy.url}/edge`], {
      stdio: ['ignore', 'pipe', 'ignore'],
    })

    try {
      const printed = once(bob.stdout, 'data')
      await until('Bob is linked directly', () => room.peers[0]?.via === 'direct')

      const bytes = randomBytes(20_000_000)
      let isFrozen = false
      const onProgress = (fraction: number) => {
        if (fraction > 0.3 && !isFrozen) {
          isFrozen = bob.kill('SIGSTOP')
        }
      }

      const sending = room
        .channel('chat')
        .sendFile(new Blob([bytes]), { to: room.peers[0]!, onProgress })
      assert.equal(await within(3 * RECONNECT_GRACE_MS, sending), 'late')
      assert.deepEqual(room.peers, [])
      bob.kill('SIGCONT')
      assert.notEqual(await within(60_000, sending), 'late')
      assert.equal(String(await printed), hash('sha256', bytes))
    } finally {
      bob.kill('SIGKILL')
    }
  },

  /**
   * Bob adds his listener late. Each of Ada's messages must either be buffered for him, or make her
   * send fail.
   */
  async 'first-listener'(stage) {
    const [ada, bob] = await stage.members(2)
    const send = (number: number) =>
      outcomeOf(ada.room.channel('late').send(number, { to: ada.room.peers[0]! }))
    const sending = Promise.all(Array.from({ length: 150 }, (_, number) => send(number)))
    await within(3_000, sending)
    bob.room.channel('late').on('message', (number) => void bob.received.push(number))

    const acknowledged = (await sending).flatMap((outcome, number) =>
      outcome === 'resolved' ? number : [],
    )
    await until(
      'Bob has all acknowledged messages',
      () => bob.received.length >= acknowledged.length,
      5_000,
    )

    assert.deepEqual(bob.received, acknowledged)
    assert.ok(acknowledged.length >= 100)
  },

  /**
   * After a short outage, a subscriber must receive the message that it missed. During a longer
   * outage the relay hibernates and forgets the message, so a `missed` event is acceptable instead.
   */
  async 'topic-replay'(stage) {
    const [ada, bob] = [await stage.subscriber(), await stage.subscriber()]
    await Promise.all([cutFor(3_000, bob), sleep(500).then(() => ada.topic.send('short'))])
    await until('the message is replayed', () => bob.received.includes('short'))
    await Promise.all([cutFor(15_000, bob), sleep(500).then(() => ada.topic.send('long'))])
    await until('Bob has the message, or is notified', () => bob.received.length > 1)
    assert.match(bob.received.join(), /^short,(long|missed)/)
  },

  /**
   * Bob's connection stalls while he is requesting the key of a publisher that he has not seen
   * before.
   */
  async 'topic-new-sender'(stage) {
    const ada = await stage.subscriber()
    await ada.topic.send('before Bob')
    await sleep(11_000)

    const bob = await stage.subscriber()
    bob.proxy.slowDown({ delayMs: 250 })
    await ada.topic.send('first')
    await sleep(360)
    bob.proxy.goSilent()
    await sleep(6_000)
    bob.proxy.recover()
    await until('Bob has the message, or is notified', () =>
      bob.received.some((each) => each === 'first' || each === 'missed'),
    )
  },

  /**
   * While the relay is unreachable, a message can reach only one of three subscribers. Either the
   * send must fail, or the other two must later get the message or a `missed` event.
   */
  async 'topic-confirmations'(stage) {
    const all: Subscriber[] = []
    for (const isDirect of [true, true, false, false]) {
      all.push(await stage.subscriber({ isDirect }))
    }

    const [ada, ...others] = all as [Subscriber, ...Subscriber[]]
    await ada.topic.send('hello')
    await until('Ada has a direct link', () =>
      ada.waypost.status().links.some(({ via }) => via === 'direct'),
    )
    await sleep(5_000)

    for (const { proxy } of all) {
      proxy.refuse()
    }

    await sleep(3_000)

    if ((await outcomeOf(ada.topic.send('offline', { timeoutMs: 8_000 }))) !== 'resolved') {
      return
    }

    for (const { proxy } of all) {
      proxy.recover()
    }

    await until('all have the message, or are notified', () =>
      others.every(({ received }) => received.length > 1),
    )
  },

  async unsent(stage) {
    const bob = await stage.client({ identity: 'bob' })
    const ada = await stage.client({ identity: 'ada', isOffline: true })
    void outcomeOf(ada.waypost.channel('mail').send('hello', { to: bob.waypost.id }))
    await until('the status counts the mail', () => ada.waypost.status().unsent === 1, 10_000)
  },

  /** A publisher's clock is set ten minutes ahead, and later back. */
  async 'topic-clock'(stage) {
    const [ada, bob] = [await stage.actor('ada', 'relay', ['topic']), await stage.subscriber()]
    for (const clockOffsetMs of [0, 600_000, 600_000, 600_000, 0]) {
      await ada.setConditions({ clockOffsetMs })
      assert.ok(
        await ada.command('ada.1', 'perform', 'topic'),
        `a send failed at an offset of ${clockOffsetMs} ms`,
      )
      await sleep(2_000)
    }

    await until(
      'Bob has each message once',
      () => bob.received.length === 5 && !bob.received.includes('missed'),
      10_000,
    )
  },

  async 'exit-after-close'(stage) {
    const ada = await stage.actor('ada', 'relay', ['presence', 'topic', 'edit'])
    ada.proxies[0]!.goSilent()
    const exit = ada.close('ada.1').then(() => ada.release())
    assert.notEqual(await within(20_000, exit), 'late', 'the process still runs after close()')
  },
}

export const REPRODUCTION_NAMES = Object.keys(REPRODUCTIONS)

/** Runs the reproduction with this name. Rejects if it finds a guarantee broken. */
export async function reproduce(name: string): Promise<void> {
  await using cluster = await Cluster.start(name, 0)
  const stage = new Stage(cluster)

  try {
    assert.notEqual(
      await within(150_000, REPRODUCTIONS[name]!(stage)),
      'late',
      'the reproduction hangs',
    )
  } finally {
    await stage.close()
  }
}
