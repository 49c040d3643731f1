// Measures what a crowded room costs when all of its members have presence and talk. Unlike the
// random schedules, this uses keys and signatures of their real sizes. Every member is relayed, has
// an uplink of 5 Mbit/s, and is 5 to 72 ms away from the edge. Computation takes no time.

import type { ReadyRoom, ReadyWaypost } from '../../../../client/index.ts'
import type { Client } from '../../../../client/runtime/client.ts'
import { SIZES } from '../../../../protocol/core/crypto/suite.ts'
import type { LongRun, LongRunResult } from '../../../support/long-run.ts'
import {
  GOALS,
  goalChecker,
  LEAVE_MS,
  SETTLE_MS,
  type Traffic,
  trafficPerMember,
} from '../../../support/room-goals.ts'
import { World } from '../../simulator.ts'
import { compileProduct } from '../platform/bundle.ts'
import { Page } from '../platform/network.ts'
import { PLATFORM, toyCrypto } from '../platform/platform.ts'
import type { Stage } from '../platform/realm.ts'
import { Edge } from '../platform/workerd.ts'
import type { Product } from '../schedule.ts'
import { CORE_ENTRIES } from '../schedules.ts'

const UPLINK_BYTES_PER_SECOND = 625_000
const FILL_MS = 10_000
const CURSOR_MS = 5_000
const CURSOR_INTERVAL_MS = 50
const WAIT_MS_MAX = 300_000

/** The first ten members link with each other, which weighs more in a smaller room. */
const GOALS_AT_30 = { filling: { pairKeys: 5, messages: 25 }, restart: { messages: 7 } }

interface Cursor {
  readonly name: string
  readonly x: number
}

interface Member {
  readonly page: Page
  waypost?: ReadyWaypost
  room?: ReadyRoom<Cursor>
  sinceMs?: number
  /** The number of members that were in the room when it said hello. */
  greeted?: number
}

export class CrowdedRoom {
  /** Failed calls, lost or repeated messages, and peers that were listed without presence. */
  readonly problems: string[] = []
  missedEvents = 0
  unreliableMessages = 0
  readonly #world = new World(1)
  readonly #stage: Stage
  readonly #edge: Edge
  readonly #product: Product
  readonly #cryptoMs: number
  readonly #pages: Page[] = []
  #members: Member[] = []
  readonly #counts = new Map<string, number>()
  /** For each message, the number of members that have received it. */
  readonly #receivers = new Map<string, number>()
  #cursorMoves = 0

  private constructor(product: Product, cryptoMs: number) {
    this.#product = product
    this.#cryptoMs = cryptoMs
    this.#stage = {
      world: this.#world,
      modules: product.modules,
      log: undefined,
      count: (what, amount = 1) => this.#counts.set(what, (this.#counts.get(what) ?? 0) + amount),
      violation: (_rule, what) => this.problems.push(what),
    }

    this.#edge = new Edge(this.#stage, product)
  }

  /** Each cryptographic operation takes up to `cryptoMs`. */
  static async create(cryptoMs = 0): Promise<CrowdedRoom> {
    const instantiate = await compileProduct(CORE_ENTRIES, SIZES)
    const product = instantiate({ ...PLATFORM, toyCrypto: toyCrypto(SIZES) }) as Product
    return new CrowdedRoom(product, cryptoMs)
  }

  // ---- the measurements -------------------------------------------------------------------------

  /** The members join within ten seconds, and say hello. Returns the traffic per member. */
  async fill(size: number): Promise<Traffic> {
    const before = this.#traffic()
    for (let joined = 0; joined < size; joined++) {
      this.#join()
      await this.#wait(Math.round(FILL_MS / size))
    }

    await this.#waitUntil(() => this.#members.every((member) => this.#seesEveryone(member)))
    await this.#waitUntil(() => this.#members.every((member) => this.#hasGreeted(member)))
    await this.#wait(SETTLE_MS)

    return this.#perMemberSince(before)
  }

  /** Each speaker sends one message. Returns how long it takes until all others have them. */
  talk(speakers = this.#members): Promise<number> {
    const texts = speakers.map((member) => this.#say(member))
    const listeners = this.#members.length - 1
    return this.#waitUntil(() => texts.every((text) => this.#receivers.get(text) === listeners))
  }

  /** Measures a newcomer, until it sees everyone and everyone who is awake has its hello. */
  async newcomer(frozen = 0) {
    const before = this.#traffic()
    const listeners = this.#members.length - frozen
    const member = this.#join()

    const hello = `hello from ${member.page.name}`
    const ms = await this.#waitUntil(
      () => this.#seesEveryone(member) && (this.#receivers.get(hello) ?? 0) >= listeners,
    )
    await this.#wait(3_000)

    const pairKeys = this.#traffic().pairKeys - before.pairKeys
    return { ms, pairKeys, bytes: transferredBytes(member.page) }
  }

  /** The member that the next newcomer asks for the room key is frozen. */
  async newcomerWithFrozenMember() {
    // Members that join close together can reach the edge in any order.
    const byAge = this.#members.toSorted(
      (one, other) => Number(one.sinceMs) - Number(other.sinceMs),
    )
    const parent = byAge[Math.floor((byAge.length - 1) / 8)] as Member

    parent.page.sleep(8_000, false)

    const result = await this.newcomer(1)
    await this.#wait(8_000)
    return result
  }

  /**
   * One member sends a message to each of the others by name, and so makes all its pair keys at
   * once. Returns the bytes that it uploads per recipient.
   */
  async addressEveryone(uplinkBytesPerSecond: number): Promise<number> {
    const { page, room } = this.#members.at(-1) as Member
    const peers = room?.peers ?? []
    const bytesBefore = page.uplink.totalBytes
    page.uplink.bytesPerSecond = uplinkBytesPerSecond

    page.after(0, () => {
      const sends = peers.map((to) => room?.channel('chat').send('private', { to }))
      Promise.all(sends).catch((error) => this.problems.push(`${error}`))
    })
    await this.#waitUntil(() => this.#receivers.get('private') === peers.length)

    return (page.uplink.totalBytes - bytesBefore) / peers.length
  }

  /** Returns how many positions of one cursor, moving at 20 Hz, reach a member per second. */
  async cursorHz(): Promise<number> {
    const { page, room } = this.#members.at(-1) as Member
    this.#cursorMoves = 0

    for (let atMs = 0; atMs < CURSOR_MS; atMs += CURSOR_INTERVAL_MS) {
      page.after(atMs, () => room?.updatePresence({ x: atMs + 1 }))
    }

    await this.#wait(CURSOR_MS + 1_000)
    return this.#cursorMoves / (this.#members.length - 1) / (CURSOR_MS / 1_000)
  }

  /** Returns how long a round of messages takes while everyone sends unreliable ones at 60 Hz. */
  async talkDuringFlood(): Promise<number> {
    for (const { page, room } of this.#members) {
      for (let atMs = 0; atMs < 4_000; atMs += 16) {
        page.after(atMs, () => void room?.channel('moves').send(atMs, { reliable: false }))
      }

      page.after(0, () => room?.channel('moves').on('message', () => this.unreliableMessages++))
    }

    await this.#wait(2_000)
    return this.talk()
  }

  /** Returns the traffic per member from a leave until the room key has changed. */
  async leave(): Promise<Traffic> {
    const before = this.#traffic()
    const [leaver] = this.#members.splice(3, 1) as [Member]
    leaver.page.after(0, () => leaver.waypost?.close())

    await this.#wait(LEAVE_MS)
    return this.#perMemberSince(before)
  }

  /** Returns the traffic per member from a restart of the edge until the room has settled. */
  async restart(): Promise<Traffic & { readonly ms: number }> {
    const before = this.#traffic()
    this.#world.after(0, () => this.#edge.restart(500))
    await this.#wait(500)

    const ms = await this.#waitUntil(() => this.#members.every((each) => this.#seesEveryone(each)))
    await this.#wait(5_000)
    return { ...this.#perMemberSince(before), ms }
  }

  /** A few of the members, from all over the room. */
  get sample(): Member[] {
    const step = Math.ceil(this.#members.length / 20)
    return this.#members.filter((_, index) => index % step === 0)
  }

  // ---- the members ------------------------------------------------------------------------------

  #join(): Member {
    const page = new Page(`c${this.#pages.length}`, this.#stage, this.#edge)
    page.cryptoMs = this.#cryptoMs
    page.uplink.bytesPerSecond = UPLINK_BYTES_PER_SECOND
    page.downlink.bytesPerSecond = 4 * UPLINK_BYTES_PER_SECOND

    const member: Member = { page }
    this.#pages.push(page)
    this.#members.push(member)
    page.after(0, () => this.#enter(member).catch((error) => this.problems.push(`${error}`)))

    return member
  }

  async #enter(member: Member): Promise<void> {
    const { name } = member.page
    member.waypost = await this.#product.connect('https://edge.test', { relayOnly: true })

    const room = await member.waypost.room<Cursor>('hall', { presence: { name, x: 0 } }).ready
    const client = this.#product.getClient(member.waypost) as Client
    member.room = room
    member.sinceMs = client.peering?.findConnection(room.name)?.machine.firstSinceMs ?? 0

    room.on('missed', () => this.missedEvents++)
    room.on('update', ({ presence }) => {
      this.#cursorMoves += presence.x ? 1 : 0
    })
    room.on('join', ({ presence }) => {
      if (presence.name === undefined && this.#cryptoMs === 0) {
        this.problems.push(`${name} listed a peer without its presence`)
      }
    })

    const chat = room.channel<string>('chat')
    chat.on('message', (text) => {
      this.#receivers.set(text, (this.#receivers.get(text) ?? 0) + 1)
    })
    member.greeted = room.peers.length
    await chat.send(`hello from ${name}`, { timeoutMs: WAIT_MS_MAX })
  }

  #say({ page, room }: Member): string {
    const text = `${page.name} at ${this.#world.nowMs}`
    page.after(0, () =>
      room
        ?.channel('chat')
        .send(text)
        .catch((error) => this.problems.push(`${error}`)),
    )

    return text
  }

  #hasGreeted({ page, greeted = 0 }: Member): boolean {
    return (this.#receivers.get(`hello from ${page.name}`) ?? 0) >= greeted
  }

  #seesEveryone({ room }: Member): boolean {
    return (
      room?.state === 'online' &&
      room.peers.length === this.#members.length - 1 &&
      room.peers.every(({ state, presence }) => state === 'connected' && presence.name)
    )
  }

  // ---- time and traffic -------------------------------------------------------------------------

  #wait(ms: number): Promise<unknown> {
    return this.#world.runsWithPromises(ms, () => new Promise((next) => process.nextTick(next)))
  }

  /** Returns how long it took. */
  async #waitUntil(isDone: () => boolean): Promise<number> {
    const startMs = this.#world.nowMs
    while (!isDone()) {
      const waitedMs = this.#world.nowMs - startMs
      if (waitedMs > WAIT_MS_MAX) {
        this.problems.push(`gave up waiting for ${isDone}`)
        break
      }

      await this.#wait(waitedMs < 5_000 ? 20 : 500)
    }

    return this.#world.nowMs - startMs
  }

  #traffic(): Traffic {
    return {
      pairKeys: this.#counts.get('pairKeys') ?? 0,
      messages: this.#counts.get('messages to the edge') ?? 0,
      bytes: this.#pages.reduce((sum, page) => sum + transferredBytes(page), 0),
    }
  }

  #perMemberSince(before: Traffic): Traffic {
    return trafficPerMember(before, this.#traffic(), this.#members.length)
  }
}

function transferredBytes({ uplink, downlink }: Page): number {
  return uplink.totalBytes + downlink.totalBytes
}

/** Measures a room of this size, and lists the goals that it misses as faults. */
export async function measureRoom(size: number, print: (line: string) => void = () => {}) {
  const room = await CrowdedRoom.create()
  const faults = room.problems
  const check = goalChecker(faults, print)

  const goals = size >= 100 ? GOALS : GOALS_AT_30
  check('filling, per member', await room.fill(size - 2), goals.filling)
  await room.talk(room.sample)

  const ms = size < 1_000 ? 1_000 : 2_000
  check('a newcomer', await room.newcomer(), { ms, ...GOALS.newcomer(size) })
  check('with a frozen member', await room.newcomerWithFrozenMember(), { ms: ms + 1_500 })

  const hz = await room.cursorHz()
  print(`one cursor: ${hz.toFixed(1)} Hz`)

  if (size <= 100 && hz < 15) {
    faults.push(`one cursor moves at ${hz} Hz, but the goal is 15`)
  }

  check('a leave, per member', await room.leave(), GOALS.leave)
  await room.talk(room.sample)
  check('before the restart', { missed: room.missedEvents }, { missed: 0 })

  check('an edge restart, per member', await room.restart(), goals.restart)
  await room.talk(room.sample)
  return faults
}

/** Fills a room whose cryptographic operations take 300 ms on average, and compares its traffic. */
export async function measureOverload(size: number): Promise<LongRunResult> {
  const usual = await (await CrowdedRoom.create()).fill(size)

  const room = await CrowdedRoom.create(600)
  const { bytes, pairKeys } = await room.fill(size)
  await room.talk()

  const faults = room.problems
  if (room.missedEvents > 0) {
    faults.push(`the members got ${room.missedEvents} missed events`)
  }

  if (bytes > 3 * usual.bytes) {
    faults.push(`a member used ${bytes} bytes instead of the usual ${usual.bytes}`)
  }

  return { faults, counts: { pairKeys, bytes, 'usual bytes': usual.bytes } }
}

export const crowdedRoom: LongRun = {
  size: 100,
  async run(size, { print }) {
    const faults = await measureRoom(size, print)
    const megabytes = Math.round(process.resourceUsage().maxRSS / 1_000)
    return { faults, counts: { size, 'peak memory in MB': megabytes } }
  },
}
