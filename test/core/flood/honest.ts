// A separate process that simulates honest users during a flood. Room members send each other
// requests and respond to them, while new visitors get a pass and join. The parent ends each phase
// with a `phase` message, and receives that phase's counts.

import { randomBytes } from 'node:crypto'
import { openSocket, type Socket } from '../../../bench/socket.ts'
import { readChallenge } from '../../../protocol/core/admission/challenge.ts'
import { PROOF_OF_WORK_PUZZLES } from '../../../protocol/core/admission/limits.ts'
import {
  encodePassRequest,
  makeClientChallenge,
  roomSocketBinding,
} from '../../../protocol/core/admission/pass-request.ts'
import {
  nonceSearcher,
  sha256Block,
} from '../../../protocol/core/admission/proof-of-work-solver.ts'
import { fromBase64url, toBase64url } from '../../../protocol/core/base/formats/encoding.ts'
import { platformSuite } from '../../../protocol/core/crypto/platform-suite.ts'
import type { Subtle } from '../../../protocol/core/crypto/subtle-crypto.ts'
import { derivePeerId, deriveSessionId } from '../../../protocol/core/identity/keys.ts'
import { JOIN_TIMEOUT_MS } from '../../../protocol/core/reconnecting-socket/reconnecting-socket.ts'
import { splitFrames } from '../../../protocol/core/wire/batch.ts'
import { KEEP_ALIVE_PING } from '../../../protocol/core/wire/frame-registry.ts'
import { decode, encode } from '../../../protocol/core/wire/frames.ts'
import { KEEP_ALIVE_MS } from '../../../protocol/rooms/server/limits.ts'
import { joinSubprotocols } from '../../../protocol/rooms/upgrade-headers.ts'
import { newJoin } from '../../support/clients/node-member.ts'
import { bidForPass, createSubprotocols } from '../../support/clients/passes.ts'
import { type Tally, tallied } from './tally.ts'

const ROOM_SIZE = 5
const ASK_EVERY_MS = 1_000
const NEWCOMER_EVERY_MS = 500
/** A request counts as failed if it is not answered within this time. */
const LATE_MS = 5_000
/**
 * A visitor counts as failed if it has not joined within this time, which matches the timeout of
 * `createClient()`. Failed and unanswered joins are retried after `AGAIN_MS`.
 */
const ARRIVE_LATE_MS = 30_000
const AGAIN_MS = 1_000
const ASK = 1
const ANSWER = 2

interface Counting {
  readonly waits: number[]
  readonly arrivals: number[]
  asked: number
  came: number
  comers: number
  closed: number
  /** Number of visitors that gave up. */
  left: number
}

let counting = counts()
const suite = await platformSuite(crypto.subtle as unknown as Subtle)
const key = await suite.signatures.signingKey(randomBytes(32))

function counts(): Counting {
  return { waits: [], arrivals: [], asked: 0, came: 0, comers: 0, closed: 0, left: 0 }
}

/** Each simulated user has a separate IP address. */
const addressOf = (person: number) => `10.0.${person >> 8}.${person & 255}`

class Member {
  address = 0
  neighbour: Member | undefined
  readonly #socket: Socket
  readonly #asked = new Map<number, { readonly atMs: number; readonly of: Counting }>()
  #last = 0

  constructor(socket: Socket) {
    this.#socket = socket
    socket.onClose = () => {
      if (this.address !== 0) {
        counting.closed++
      }
    }

    socket.onMessage = (message) => {
      for (const bytes of splitFrames(message)) {
        this.#hear(decode(bytes.slice()))
      }
    }
  }

  /** Rejects with the close reason if the edge refuses the socket. */
  static async join(
    port: number,
    room: string,
    person: number,
    offered?: string[],
  ): Promise<Member> {
    const protocols = (offered ?? (await createSubprotocols(newJoin()))).join(', ')
    const headers = { 'Sec-WebSocket-Protocol': protocols, 'CF-Connecting-IP': addressOf(person) }
    const socket = await openSocket(port, `/v1/rooms/${room}`, headers)
    const member = new Member(socket)
    socket.start()

    const untilMs = performance.now() + JOIN_TIMEOUT_MS
    while (member.address === 0) {
      if (socket.closeReason !== '') {
        member.leave()
        throw new Error(socket.closeReason)
      }

      if (performance.now() > untilMs) {
        throw new Error('nobody answered')
      }

      await new Promise((resolve) => setTimeout(resolve, 5))
    }

    return member
  }

  ask(): void {
    if (this.neighbour === undefined) {
      return
    }

    const number = ++this.#last
    const of = counting
    of.asked++
    this.#asked.set(number, { atMs: performance.now(), of })
    setTimeout(() => this.#asked.delete(number), LATE_MS)
    this.#say(this.neighbour.address, ASK, number)
  }

  keepPlace(): void {
    this.#socket.sendText(KEEP_ALIVE_PING)
  }

  leave(): void {
    this.#socket.onClose = () => {}
    this.#socket.destroy()
  }

  #say(address: number, kind: number, number: number): void {
    const payload = Buffer.alloc(200)
    payload[0] = kind
    payload.writeUInt32BE(number, 1)
    this.#socket.send(encode({ kind: 'relay', address, payload }))
  }

  #hear(frame: ReturnType<typeof decode>): void {
    if (frame.kind === 'welcome') {
      this.address = frame.address
    }

    if (frame.kind !== 'relay') {
      return
    }

    const payload = Buffer.from(frame.payload)
    const number = payload.readUInt32BE(1)

    if (payload[0] === ASK) {
      return this.#say(frame.address, ANSWER, number)
    }

    const asked = this.#asked.get(number)
    if (asked === undefined || !this.#asked.delete(number)) {
      return
    }

    asked.of.came++
    asked.of.waits.push(performance.now() - asked.atMs)
  }
}

async function arrive(port: number, person: number): Promise<void> {
  const of = counting
  of.comers++

  const beganMs = performance.now()
  while (performance.now() < beganMs + ARRIVE_LATE_MS) {
    const member = await enter(port, person).catch(() => undefined)
    if (member !== undefined) {
      of.arrivals.push(performance.now() - beganMs)
      return member.leave()
    }

    await new Promise((resolve) => setTimeout(resolve, AGAIN_MS))
  }

  of.left++
}

/**
 * Joins as a first-time visitor with a signed pass request. If the edge responds with a challenge,
 * retries with that challenge.
 */
async function enter(port: number, person: number): Promise<Member> {
  const room = `visit-${person}`
  const join = { ...newJoin(), peer: await derivePeerId(suite.hash, key.publicKey) }
  const bid = await bidForPass(suite.hash, 'http://localhost', 'default', key.publicKey)
  let challenge = makeClientChallenge(Date.now(), randomBytes)

  for (;;) {
    const searcher = nonceSearcher(
      sha256Block(),
      challenge.bytes,
      bid.binding,
      challenge.bits,
      PROOF_OF_WORK_PUZZLES,
    )

    while (!searcher.step(10_000)) {}
    const socket = roomSocketBinding(
      room,
      await deriveSessionId(suite.hash, join.peer, join.session),
    )
    const request = await encodePassRequest(
      challenge,
      bid.audience,
      searcher.proofOfWork(),
      key,
      socket,
    )

    try {
      return await Member.join(port, room, person, joinSubprotocols(join, toBase64url(request)))
    } catch (error) {
      const [, given = ''] = (error as Error).message.split('pass-expired ')
      const next = readChallenge(fromBase64url(given) ?? new Uint8Array())
      if (next === undefined) {
        throw error
      }

      challenge = next
    }
  }
}

async function settle(port: number, people: number): Promise<void> {
  for (let room = 0; room * ROOM_SIZE < people; room++) {
    const joins = Array.from({ length: ROOM_SIZE }, (_, index) =>
      Member.join(port, `honest-${room}`, room * ROOM_SIZE + index),
    )
    const members = await Promise.all(joins)
    for (const [index, member] of members.entries()) {
      member.neighbour = members[(index + 1) % ROOM_SIZE]
      setTimeout(() => setInterval(() => member.ask(), ASK_EVERY_MS), Math.random() * ASK_EVERY_MS)
      // Without pings the room removes the member.
      setInterval(() => member.keepPlace(), KEEP_ALIVE_MS)
    }
  }

  let person = people
  setInterval(() => void arrive(port, person++), NEWCOMER_EVERY_MS)
}

/** Returns the counts for a phase, once its pending requests have had time to finish. */
async function ended(of: Counting): Promise<Tally> {
  const untilMs = performance.now() + LATE_MS
  const isOver = () => of.came === of.asked || performance.now() > untilMs
  while (!isOver() || of.arrivals.length + of.left < of.comers) {
    await new Promise((resolve) => setTimeout(resolve, 50))
  }

  return tallied(of)
}

process.on(
  'message',
  (message: { settle: { port: number; people: number } } | { phase: string }) => {
    if ('settle' in message) {
      const { port, people } = message.settle
      void settle(port, people).then(() => process.send?.({ settled: true }))
      return
    }

    const over = counting
    counting = counts()
    void ended(over).then((tally) => process.send?.({ over: message.phase, tally }))
  },
)
process.send?.({ ready: true })
