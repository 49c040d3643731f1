// A roll call finds the members of a room whose application does not answer.

import {
  type ApplicationRoom,
  type Endpoint,
  type FeatureHost,
  getApplicationRoom,
  getFeatureHost,
  MachineRunner,
  oncePer,
  type Room,
  within,
} from '../../../client/core/index.ts'
import * as t from '../../../protocol/core/base/codec.ts'
import type { Machine } from '../../../protocol/core/base/machine-interface.ts'

const ROUND_MS = 1_000
const ROUNDS_MAX = 3

// A feature gets the messages of all rooms, so each frame names its room.
const FRAME = t.union({ ask: { room: t.text }, here: { room: t.text } })

type Input = { kind: 'wake' } | { kind: 'answered'; member: Endpoint }
type Effect = { kind: 'ask'; member: Endpoint } | { kind: 'done'; absent: Endpoint[] }

/** Asks the members once per round, until all have answered or the rounds have run out. */
class RollCall implements Machine<Input, Effect> {
  wakeAtMs: number | undefined
  #absent: Endpoint[]
  #rounds = 0

  constructor(members: readonly Endpoint[]) {
    this.#absent = [...members]
  }

  receive(input: Input, nowMs: number): Effect[] {
    if (input.kind === 'answered') {
      this.#absent = this.#absent.filter((member) => !isSame(member, input.member))
      return this.#absent.length === 0 ? this.#finish() : []
    }

    if (this.#absent.length === 0 || this.#rounds === ROUNDS_MAX) {
      return this.#finish()
    }

    this.#rounds += 1
    this.wakeAtMs = nowMs + ROUND_MS
    return this.#absent.map((member) => ({ kind: 'ask', member }))
  }

  #finish(): Effect[] {
    this.wakeAtMs = undefined
    return [{ kind: 'done', absent: this.#absent }]
  }
}

/** A peer can have several tabs open, and only some of them may be in the room. */
const isSame = (a: Endpoint, b: Endpoint) => a.id === b.id && a.connectionId === b.connectionId

/** Handlers last as long as the client, so all of its rooms share one. */
const getShared = oncePer(({ peers, report }: FeatureHost) => {
  const rooms = new Set<ApplicationRoom>()
  const calls = new Set<MachineRunner<Input, Effect>>()

  // A large room does not link its members in advance, hence `mayHandshake`.
  const send = (to: Endpoint, frame: t.Infer<typeof FRAME>) => {
    peers.send(to, t.encode(FRAME, frame), { mayHandshake: true }).catch(report.failure('sending'))
  }

  const isMember = (from: Endpoint, name: string) =>
    [...rooms].some((room) => room.name === name && room.members.some((one) => isSame(one, from)))

  peers.requireRight('send')
  peers.onMessage((from, bytes) => {
    const frame = t.tryDecode(FRAME, bytes)
    if (frame === undefined) {
      report.dropped('malformed')
    } else if (!isMember(from, frame.room)) {
      report.dropped('wrong-room')
    } else if (frame.kind === 'ask') {
      send(from, { kind: 'here', room: frame.room })
    } else {
      for (const call of calls) {
        call.dispatch({ kind: 'answered', member: from })
      }
    }
  })

  return { rooms, calls, send }
})

/** Answers roll calls until the room closes. Returns a function that finds who is absent. */
export function openRollCall(joined: Room): () => Promise<Endpoint[]> {
  const room = getApplicationRoom(joined, 'openRollCall')
  const { rooms, calls, send } = getShared(getFeatureHost(room.waypost, 'roll-call'))

  room.signal.throwIfAborted()
  room.signal.addEventListener('abort', () => rooms.delete(room))
  rooms.add(room)

  return async () => {
    const result = Promise.withResolvers<Endpoint[]>()
    const call = new MachineRunner<Input, Effect>(new RollCall(room.members), (effect) => {
      if (effect.kind === 'ask') {
        send(effect.member, { kind: 'ask', room: room.name })
      } else {
        result.resolve(effect.absent)
      }
    })

    try {
      calls.add(call)
      call.dispatch({ kind: 'wake' }) // A machine does nothing before its first input.
      return await within('the roll call', { closed: room.signal }, () => result.promise)
    } finally {
      calls.delete(call)
      call.stop()
    }
  }
}
