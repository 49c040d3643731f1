// A roll call finds the members of a room whose application does not answer.

import {
  type CallOptions,
  checkOptions,
  type Endpoint,
  type FeatureHost,
  getAppRoom,
  getFeatureHost,
  getRoomAccess,
  type Handle,
  type HandleEvents,
  type HandleOptions,
  MachineRunner,
  type On,
  oncePer,
  type Resource,
  type Room,
  type RoomAccess,
  shareResource,
  within,
} from '../../../../client/host/index.ts'
import { encodeFrame, type Frame, tryDecodeFrame } from './frames.ts'
import { type Effect, type Input, RollCallMachine } from './machine.ts'

/** The events of a `RollCall`. */
export interface RollCallEvents extends HandleEvents {
  /** A member has started a roll call. `by` is its peer id. */
  asked(by: string): void
}

/** The roll calls of one room. */
export interface RollCall extends Handle {
  readonly ready: Promise<RollCall>
  /**
   * Asks all members, and resolves to those who do not answer.
   *
   * @example
   * const rollCall = openRollCall(room)
   * console.log(await rollCall.findAbsent())
   */
  findAbsent(options?: CallOptions): Promise<Endpoint[]>
  readonly on: On<RollCallEvents>
}

/**
 * Answers roll calls until the returned handle or the room closes.
 *
 * @example
 * const rollCall = openRollCall(room)
 * rollCall.on('asked', (by) => console.log(`${by} is calling the roll`))
 */
export function openRollCall(room: Room, options: HandleOptions = {}): RollCall {
  const { waypost } = getAppRoom(room, 'openRollCall')
  checkOptions('openRollCall', options, ['timeoutMs', 'signal'])

  const handle = shareResource<RollCallEvents, RoomCalls>(waypost, {
    title: `the roll call in '${room.name}'`,
    key: `roll-call ${room.name}`,
    parent: room,
    events: ['asked'],
    start: (resource) => new RoomCalls(getRoomAccess(room, 'openRollCall'), resource),
  })

  const findAbsent = (limits?: CallOptions) =>
    handle.call('findAbsent', limits, (calls, guarded) => calls.findAbsent(guarded))

  return handle.expose({ findAbsent }, options)
}

/** Returns the rooms in which the feature is open, by name, and passes each its frames. */
const getOpenRooms = oncePer((host: FeatureHost) => {
  const openRooms = new Map<string, RoomCalls>()

  host.peers.onMessage((from, bytes) => {
    const frame = tryDecodeFrame(bytes)
    if (frame === undefined) {
      host.report.dropped('malformed')
    } else {
      openRooms.get(frame.room)?.receive(from, frame)
    }
  })

  return openRooms
})

/** A room has one of these, however many handles are open. */
class RoomCalls {
  readonly #resource: Resource<RollCallEvents>
  readonly #host: FeatureHost
  readonly #room: RoomAccess
  readonly #calls = new Set<MachineRunner<Input, Effect>>()

  constructor(room: RoomAccess, resource: Resource<RollCallEvents>) {
    const host = getFeatureHost(room.waypost, 'roll-call')
    this.#resource = resource
    this.#host = host
    this.#room = room

    getOpenRooms(host).set(room.name, this)
    resource.onEnd = () => getOpenRooms(host).delete(room.name)
  }

  receive(from: Endpoint, frame: Frame): void {
    const sender = this.#room.findSender(from)
    if (sender === undefined) {
      this.#host.report.dropped('not-a-member')
    } else if (frame.kind === 'ask') {
      this.#send(sender, 'here')
      this.#resource.emit('asked', sender.id)
    } else {
      for (const call of this.#calls) {
        call.dispatch({ kind: 'answered', connectionId: sender.connectionId })
      }
    }
  }

  async findAbsent(options: CallOptions): Promise<Endpoint[]> {
    this.#room.requireSend() // Otherwise the members would ignore us, and all seem absent.

    const result = Promise.withResolvers<Endpoint[]>()
    const machine = new RollCallMachine(this.#room.members)
    const call = new MachineRunner<Input, Effect>(machine, (effect) => {
      if (effect.kind === 'ask') {
        this.#send(effect.member, 'ask')
      } else {
        result.resolve(effect.absent)
      }
    })

    try {
      this.#calls.add(call)
      call.dispatch({ kind: 'wake' }) // A machine does nothing before its first input.
      const limits = { ...options, closed: this.#resource.closed }
      return await within('the roll call', limits, () => result.promise)
    } finally {
      this.#calls.delete(call)
      call.stop()
    }
  }

  #send(to: Endpoint, kind: Frame['kind']): void {
    // A large room does not link its members in advance, hence `waitsForKeys`.
    this.#host.peers
      .send(to, encodeFrame({ kind, room: this.#room.name }), { waitsForKeys: true })
      .catch(this.#host.report.failure('sending'))
  }
}
