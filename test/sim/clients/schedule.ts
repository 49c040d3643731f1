// Runs one random schedule of the whole-client simulation. The seed decides everything: the size of
// the room, what the applications do, and the faults.
//
// 1. The clients connect and join.
// 2. They send, change their presence, leave, crash and join, while faults are injected. Many of
//    these actions happen during or just after a fault.
// 3. The faults end, and everything must converge.
// 4. Every client sends once more, which must succeed.
// 5. The idle clients must have released their windows, quotas and queues, and their links to
//    departed peers.
// 6. All clients close, and must leave no timer, listener or connection behind.

import type { Client as ProductClient } from '../../../client/runtime/client.ts'
import { RECONNECT_GRACE_MS } from '../../../protocol/core/base/timeouts.ts'
import { DEPARTED_GRACE_MS } from '../../../protocol/core/link/limits.ts'
import { SMALL_ROOM_PEERS_MAX } from '../../../protocol/core/webrtc/negotiation/limits.ts'
import { CLOSED_CLIENT, IDLE_CLIENT } from '../../core/resources.ts'
import type { connect } from '../../support/clients/connect.ts'
import { type Resources, stillHeld } from '../../support/released.ts'
import type { Random } from '../random.ts'
import { flushPromises, World } from '../simulator.ts'
import { CHANNELS, Client, Membership, type MessagePlan, NEVER } from './application.ts'
import { Contract, type Unmet } from './contract.ts'
import { FAULTS, Faults } from './faults.ts'
import type { FeatureWorkload, SimulatedFeature } from './feature.ts'
import { Page } from './platform/network.ts'
import type { Stage } from './platform/realm.ts'
import {
  directPathDisturbed,
  openPeerConnections,
  resetPeerConnections,
} from './platform/webrtc.ts'
import { Edge, type EdgeCode } from './platform/workerd.ts'

export interface Product extends EdgeCode {
  readonly connect: typeof connect
  getClient(waypost: object): object
}

export interface Outcome {
  /** The first guarantee that was broken. */
  readonly violation: Unmet | undefined
  readonly counts: Readonly<Record<string, number>>
}

/**
 * Seeds up to this number run full schedules. Above it, nine out of ten seeds run light schedules,
 * so that long runs take less time.
 */
const FULL_SEEDS = 5_000
const FULL_EVERY = 10
/**
 * Time allowed for convergence after recovery. It covers detecting a crashed peer, its grace
 * period, and the timeouts of calls to it.
 */
const CONVERGE_MS = 120_000
/** A closed client may need this long to send its last messages. */
const CLOSE_MS = 5_000
/** Reading private fields is slow, so only this many idle clients are checked for leaks. */
const INSPECTED_CLIENTS_MAX = 2
/**
 * How long to wait before each further look at a client that still holds something. The link to a
 * departed peer holds its last message until the link is deleted. The final waits are for a routine
 * message that happened to be in flight.
 */
const RELEASE_WAITS_MS = [2_000, DEPARTED_GRACE_MS, CONVERGE_MS, 700, 700]
/** More events than this at a single instant indicate an endless timer loop. */
const EVENTS_AT_ONCE_MAX = 50_000

const LARGE_SIZES = [7, 8, 9, 9, 10, 10, 11, 11, 12, 14, 20, 30]

/**
 * Randomly chooses the parameters that apply to all clients of a schedule. Most rooms are small,
 * because a large one takes twenty times as long to simulate.
 */
function drawSetting(random: Random) {
  const isLarge = random.chance(0.04)
  const size = random.pick(isLarge ? LARGE_SIZES : [2, 2, 2, 2, 3, 3, 3, 4])
  return {
    size,
    isLarge,
    // These members come and go in the middle of the schedule, so that the room crosses the size
    // limit for small rooms in both directions.
    visitors: isLarge && size <= SMALL_ROOM_PEERS_MAX ? SMALL_ROOM_PEERS_MAX + 2 - size : 0,
    directShare: random.pick(isLarge ? [0, 0, 0.3] : [0, 0, 0.7, 1]),
    password: random.chance(0.15) ? 'open sesame' : undefined,
    rooms: !isLarge && random.chance(0.15) ? ['main', 'side'] : ['main'],
    cryptoMs: random.chance(0.15) ? 3 : 0,
    downloadMs: random.chance(0.3) ? 150 : 0,
    hasWrongDates: random.chance(0.15),
    hasLateListeners: random.chance(0.1),
    churnShare: random.pick(isLarge ? [0.1, 0.2] : [0, 0, 0.05, 0.15]),
    faultCount: random.pick([0, 1, 1, 1, 2, 2, 2, 3, 3, 5]),
    lingers: random.chance(0.1),
  }
}

/**
 * A light schedule takes half as long. It has the same kinds of actions and faults, but at most
 * three members and two faults.
 */
function drawLightSetting(random: Random): ReturnType<typeof drawSetting> {
  return {
    ...drawSetting(random),
    size: random.pick([2, 2, 2, 2, 3]),
    isLarge: false,
    visitors: 0,
    directShare: random.pick([0, 0, 0, 1]),
    faultCount: random.pick([1, 1, 2]),
    lingers: false,
  }
}

/**
 * Most faults are short. Others last about as long as the grace period, where the two sides may
 * disagree, or much longer.
 */
function drawFaultMs(random: Random): number {
  const [minMs, maxMs] = random.pick([
    [20, 500],
    [500, 3_000],
    [500, 3_000],
    [500, 3_000],
    [3_000, 15_000],
    [3_000, 15_000],
    [20_000, 36_000],
    [36_000, 70_000],
  ] as const)

  return minMs + random.below(maxMs - minMs)
}

export class Schedule implements Stage {
  readonly world: World
  readonly log: Stage['log']
  readonly modules: Stage['modules']
  readonly #product: Product
  readonly #random: Random
  readonly #setting: ReturnType<typeof drawSetting>
  readonly #edge: Edge
  readonly #pages: Page[] = []
  readonly #clients: Client[] = []
  readonly #faults: Faults
  readonly #contract: Contract
  readonly #workloads: readonly FeatureWorkload[]
  readonly #counts: Record<string, number> = {}
  #violation: Unmet | undefined
  /** The time of the last scheduled action. */
  #busyUntilMs = 0

  constructor(
    seed: number,
    product: Product,
    features: readonly SimulatedFeature[],
    print?: (line: string) => void,
  ) {
    const world = new World(seed)
    this.world = world
    this.log =
      print &&
      ((who, what) =>
        print(`${(world.passedMs / 1_000).toFixed(3).padStart(8)}  ${who.padEnd(5)} ${what}`))
    this.#product = product
    this.#random = world.random('schedule')

    const isLight = seed > FULL_SEEDS && seed % FULL_EVERY !== 0
    this.#setting = isLight ? drawLightSetting(this.#random) : drawSetting(this.#random)
    resetPeerConnections()
    this.modules = product.modules
    this.#edge = new Edge(this, product)
    this.#faults = new Faults(this, this.#edge, this.#pages)
    this.#contract = new Contract(this, this.#faults)
    this.#workloads = this.#setting.isLarge
      ? []
      : features.flatMap(
          (feature, at) =>
            feature.begin(product, this, this.#faults, world.random(`feature ${at}`)) ?? [],
        )
  }

  violation(rule: string, what: string): void {
    this.log?.('', `VIOLATION: ${rule}: ${what}`)
    this.#violation ??= [rule, what]
  }

  count(what: string, amount = 1): void {
    this.#counts[what] = (this.#counts[what] ?? 0) + amount
  }

  async play(): Promise<Outcome> {
    const { world } = this
    const { size, isLarge, faultCount, lingers } = this.#setting
    this.log?.('', `seed ${world.seed}: ${JSON.stringify(this.#setting)}`)
    this.count(isLarge ? 'schedules with large rooms' : 'schedules with small rooms')

    for (let made = 0; made < size; made++) {
      this.#plan(this.#random.below(600), () => this.#addClient())
    }

    let atMs = this.#random.pick([0, 1_500, 1_500, 4_000])
    this.#planActions(atMs, 2_000, 6)

    for (let planned = 0; planned < faultCount; planned++) {
      atMs = this.#planFault(atMs + this.#random.below(2_500))
    }

    this.#planVisitors(atMs)

    do {
      await this.#run(this.#busyUntilMs - world.nowMs)
    } while (this.#busyUntilMs > world.nowMs && this.#violation === undefined)

    await this.#converge()

    if (lingers) {
      await this.#run(RECONNECT_GRACE_MS + 10_000)
    }

    for (const client of this.#clients) {
      client.page.after(0, () => this.#probe(client))
    }

    await this.#converge()

    if (this.#violation === undefined) {
      this.#contract.checkOutcomes()
    }

    await this.#awaitRelease()
    await this.#closeAll()
    await flushPromises() // Node reports unhandled rejections only now.

    const counts = {
      ...this.#counts,
      'simulated events': world.ran,
      'simulated seconds': Math.round(world.passedMs / 1_000),
    }

    return { violation: this.#violation, counts }
  }

  // ---- what happens -----------------------------------------------------------------------------

  #plan(afterMs: number, run: () => void): void {
    this.#busyUntilMs = Math.max(this.#busyUntilMs, this.world.nowMs + afterMs)
    this.world.after(afterMs, run)
  }

  #planActions(
    fromMs: number,
    overMs: number,
    count: number,
    favourite?: () => Client | undefined,
  ): void {
    for (let planned = 0; planned < count; planned++) {
      this.#plan(Math.max(0, fromMs + this.#random.below(overMs)), () => {
        const client = (this.#random.chance(0.4) && favourite?.()) || this.#someClient()
        if (client !== undefined && !client.page.isAsleep) {
          client.page.run(() => this.#act(client))
        }
      })
    }
  }

  /**
   * Plans a fault. Returns the earliest start time for the next fault, which is before the end of
   * this fault in a third of the cases.
   */
  #planFault(atMs: number): number {
    const random = this.#random
    const fault = random.pick(FAULTS)
    const ms = fault === 'clock jump' || fault === 'hibernation' ? 1_000 : drawFaultMs(random)
    let victim: Client | undefined
    this.#plan(atMs, () => {
      victim = this.#someClient()
      if (victim !== undefined) {
        this.#faults.inject(fault, victim.page, ms)
      }
    })

    this.#planActions(atMs - 100, 200, 2, () => victim)
    this.#planActions(atMs, ms, ms > 10_000 ? 8 : 3, () => victim)
    this.#planActions(atMs + ms, Math.min(ms, 5_000) + 500, 3, () => victim)

    return atMs + (random.chance(0.33) ? random.below(ms) : ms)
  }

  /** Plans for the visitors to join within this time, and for as many members to leave after it. */
  #planVisitors(withinMs: number): void {
    const random = this.#random
    const { visitors } = this.#setting
    if (visitors === 0) {
      return
    }

    this.count('schedules that cross the size of ten')
    const joinAtMs = random.below(withinMs + 1)
    const leaveAtMs = joinAtMs + 2_000 + random.below(withinMs - joinAtMs + 2_000)

    for (let planned = 0; planned < visitors; planned++) {
      this.#plan(joinAtMs + random.below(1_000), () => this.#addClient())
      this.#plan(leaveAtMs + random.below(1_000), () => {
        const client = this.#someClient()
        if (client !== undefined && !client.page.isAsleep) {
          client.page.run(() => client.close())
        }
      })
    }

    this.#planActions(joinAtMs, 1_500, 8)
    this.#planActions(leaveAtMs, 1_500, 8)
  }

  #someClient(): Client | undefined {
    const running = this.#clients.filter(({ isRunning }) => isRunning)
    return running.length === 0 ? undefined : this.#random.pick(running)
  }

  #addClient(): void {
    const random = this.#random
    const { cryptoMs, downloadMs, hasWrongDates, directShare, rooms } = this.#setting
    const page = new Page(`c${this.#pages.length}`, this, this.#edge)
    const client = new Client(page, this.#contract)
    const relayOnly = !random.chance(directShare)
    Object.assign(page, { cryptoMs, downloadMs })

    if (hasWrongDates) {
      page.dateErrorMs = random.pick([0, 20_000, 600_000, 86_400_000]) * random.pick([1, -1])
    }

    this.#pages.push(page)
    this.#clients.push(client)
    page.run(async () => {
      client.log(
        `connects, with relayOnly ${relayOnly} and a date that is wrong by ${page.dateErrorMs} ms`,
      )
      client.waypost = await this.#product.connect('https://edge.test', { relayOnly })
      this.#contract.clients.set(client.waypost.id, client)

      for (const name of rooms) {
        this.#join(client, name)
      }

      for (const workload of this.#workloads) {
        workload.connected(client)
      }
    })
  }

  #join(client: Client, name: string): void {
    const { password, hasLateListeners } = this.#setting
    if (!client.isRunning || client.lastMembership(name)?.endedAtMs === NEVER) {
      return
    }

    const listensAfterMs = hasLateListeners ? this.#random.below(4_000) : 0
    new Membership(client, {
      name,
      password: name === 'main' ? password : undefined,
      listensAfterMs,
    })
  }

  #act(client: Client): void {
    const random = this.#random
    const name = random.pick(this.#setting.rooms)
    const membership = client.lastMembership(name)

    if (random.chance(this.#setting.churnShare)) {
      return this.#churn(client, membership)
    }

    if (this.#workloads.length > 0 && random.chance(0.6)) {
      return random.pick(this.#workloads).act(client)
    }

    if (!membership?.isOpen) {
      return this.#join(client, name)
    }

    if (random.chance(0.2)) {
      return membership.updatePresence()
    }

    // Consecutive messages test ordering. A flood sends more messages than a receiver buffers while
    // it has no listener.
    const isFlood = this.#setting.hasLateListeners && !this.#setting.isLarge && random.chance(0.02)
    const lane = {
      channel: random.pick(CHANNELS),
      priority: random.chance(0.9) ? 'normal' : 'high',
    } as const

    if (isFlood) {
      for (let sent = 0; sent < 130; sent++) {
        membership.send({
          ...this.#drawMessage(membership),
          ...lane,
          kind: 'send',
          to: membership.room?.peers[0],
          bytes: 0,
          workMs: 0,
        })
      }
    } else {
      for (let left = random.pick([1, 1, 2, 3]); left > 0; left--) {
        membership.send({ ...this.#drawMessage(membership), ...lane })
      }
    }
  }

  #drawMessage(membership: Membership): MessagePlan {
    const random = this.#random
    const peers = membership.room?.peers ?? []
    const to = peers.length > 0 && random.chance(0.6) ? random.pick(peers) : undefined
    const kind =
      to === undefined || random.chance(0.6) ? 'send' : random.chance(0.85) ? 'request' : 'stream'

    return {
      kind,
      to,
      channel: 'chat',
      priority: 'normal',
      timeoutMs: random.chance(0.15) ? random.pick([300, 2_000, 12_000, 45_000]) : undefined,
      bytes: random.chance(0.01) ? 70_000 : random.below(40),
      workMs: kind === 'request' && random.chance(0.5) ? random.below(2_500) : 0,
    }
  }

  #churn(client: Client, membership: Membership | undefined): void {
    const random = this.#random
    const { page } = client
    const event = random.pick(['rejoin', 'rejoin', 'leave', 'close', 'crash', 'arrive'] as const)
    this.count(`churn: ${event}`)

    if (event === 'rejoin' || event === 'leave') {
      if (!membership?.isOpen) {
        return
      }

      membership.leave()

      if (event === 'leave') {
        return
      }

      if (random.chance(0.3)) {
        return this.#join(client, membership.name)
      }

      return this.#plan(random.below(3_000), () =>
        page.run(() => this.#join(client, membership.name)),
      )
    }

    if (event === 'close') {
      client.close()
    }

    if (event === 'crash') {
      const isNoticed = random.chance(0.7)
      client.log(`CRASHES, and its sockets ${isNoticed ? 'are reset' : 'go silent'}`)
      client.crash()
      page.breakConnections({ page: false, edge: isNoticed })
      directPathDisturbed(page)
    }

    if (event === 'arrive' || random.chance(0.7)) {
      this.#plan(random.below(2_000), () => this.#addClient())
    }
  }

  #probe(client: Client): void {
    if (this.#setting.isLarge && this.#random.chance(0.6)) {
      return
    }

    for (const membership of client.memberships) {
      if (!membership.isOpen) {
        continue
      }

      const plan = {
        kind: 'send',
        channel: 'chat',
        priority: 'normal',
        timeoutMs: undefined,
        bytes: 0,
        workMs: 0,
      } as const

      const peers = membership.room?.peers ?? []
      membership.send({ ...plan, to: undefined })

      if (peers.length > 0) {
        membership.send({ ...plan, kind: 'request', to: this.#random.pick(peers) })
      }
    }
  }

  // ---- running ----------------------------------------------------------------------------------

  /** Runs the simulation for this long, or until a guarantee is broken. */
  #run(ms: number): Promise<void> {
    const { world } = this
    const untilMs = world.nowMs + Math.max(0, ms)
    let eventsAtOnce = 0

    return new Promise((resolve) => {
      // A tick queued from a microtask runs once all microtasks are done, which is far cheaper than
      // a full turn of Node's event loop.
      const afterMicrotasks = () => process.nextTick(step)
      const step = () => {
        const beforeMs = world.nowMs
        this.#contract.checkViews()

        if (this.#violation !== undefined || !world.step(untilMs)) {
          return resolve()
        }

        eventsAtOnce = world.nowMs === beforeMs ? eventsAtOnce + 1 : 0

        if (eventsAtOnce > EVENTS_AT_ONCE_MAX) {
          this.violation('endless loop', 'time stands still')
        }

        void RESOLVED.then(afterMicrotasks)
      }

      void RESOLVED.then(afterMicrotasks)
    })
  }

  async #converge(): Promise<void> {
    const { world } = this
    const deadlineMs = Math.max(world.nowMs, this.#faults.recoveredAtMs) + CONVERGE_MS
    await this.#run(this.#faults.healedAtMs - world.nowMs)

    for (let waitMs = 300; this.#violation === undefined; waitMs = Math.min(2 * waitMs, 3_000)) {
      await this.#run(waitMs)

      const unmet = this.#workloads.reduce(
        (first, workload) => first ?? workload.unmet(),
        this.#contract.unmet(),
      )
      if (unmet === undefined) {
        return
      }

      if (world.nowMs > deadlineMs) {
        this.violation(...unmet)
      }
    }
  }

  async #awaitRelease(): Promise<void> {
    const running = this.#clients.filter(({ isRunning }) => isRunning)

    for (const client of running.slice(0, INSPECTED_CLIENTS_MAX)) {
      let held = this.#heldWhileIdle(client)
      for (const waitMs of RELEASE_WAITS_MS) {
        if (held.length > 0) {
          await this.#run(waitMs)
          held = this.#heldWhileIdle(client)
        }
      }

      if (held.length > 0) {
        this.violation('not released', held.join(', '))
      }
    }
  }

  #heldWhileIdle(client: Client): string[] {
    const held = this.#heldBy(client, IDLE_CLIENT)
    const { waypost, page, memberships } = client
    if (waypost === undefined || page.isDead) {
      return held
    }

    const peers = memberships.flatMap(({ isOpen, room }) => (isOpen && room ? room.peers : []))
    const peerCount = new Set(peers.map(({ connectionId }) => connectionId)).size
    const links = (this.#product.getClient(waypost) as ProductClient).peering?.links
    if (links === undefined) {
      return held
    }

    const all = [...links.all.values()]
    const members = all.filter(({ isInAppRoom }) => isInAppRoom)
    const unused = all.filter((link) => !link.hasRelay && !links.isHeld(link))
    const connections = openPeerConnections(page)

    if (members.length > peerCount) {
      held.push(`${page.name} has ${members.length} links for ${peerCount} peers`)
    }

    if (unused.length > 0) {
      held.push(`${page.name} has ${unused.length} links that no room or feature uses`)
    }

    if (connections.length > links.all.size) {
      held.push(`${page.name} has ${connections.length} connections for ${links.all.size} links`)
    }

    return held
  }

  #heldBy({ waypost, page }: Client, resources: Resources): string[] {
    if (waypost === undefined || page.isDead) {
      return []
    }

    return stillHeld(this.#product.getClient(waypost), resources, page.name)
  }

  async #closeAll(): Promise<void> {
    for (const client of this.#clients) {
      client.page.after(0, () => client.isRunning && client.close())
    }

    await this.#run(CLOSE_MS)

    const unsettled = this.#contract.unmet()
    if (this.#violation !== undefined) {
      return
    }

    if (unsettled !== undefined) {
      this.violation(...unsettled)
    }

    for (const page of this.#pages) {
      const { name, isDead, timers, connections } = page
      if (isDead) {
        continue
      }

      const timer = [...timers].find(({ keepsAlive, repeats }) => keepsAlive || repeats)
      if (timer !== undefined) {
        this.violation(
          'timer after close',
          `${name} has a timer of ${timer.delayMs} ms ${timer.origin ?? ''}`,
        )
      }

      if (openPeerConnections(page).length + connections.size > 0) {
        this.violation('connection after close', `${name} still has an open connection`)
      }

      const listener = page.listeners.find(({ signal }) => !signal?.aborted)
      if (listener !== undefined) {
        this.violation('listener after close', `${name} still listens for ${listener.event}`)
      }
    }

    const held = this.#clients.flatMap((client) => this.#heldBy(client, CLOSED_CLIENT))
    if (held.length > 0) {
      this.violation('not released after close', held.join(', '))
    }
  }
}

const RESOLVED = Promise.resolve()
