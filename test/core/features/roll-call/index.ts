// A roll call finds the members of a room whose application does not answer.

import {
  type CallOptions,
  type Endpoint,
  type Handle,
  type HandleEvents,
  MachineRunner,
  type On,
  openInRoom,
  type Room,
  type RoomContext,
  within,
} from '../../../../client/core/index.ts'
import { encodeFrame, type Frame, tryDecodeFrame } from './frames.ts'
import { type Effect, type Input, RollCallMachine } from './machine.ts'

export interface RollCallEvents extends HandleEvents {
  asked(by: string): void
}

/** The roll calls of one room. */
export interface RollCall extends Handle {
  /**
   * Asks all members, and resolves to those who do not answer.
   *
   * @example
   * const rollCall = await openRollCall(room)
   * console.log(await rollCall.findAbsent())
   */
  findAbsent(options?: CallOptions): Promise<Endpoint[]>
  readonly on: On<RollCallEvents>
}

/**
 * Answers roll calls until the returned handle or the room closes.
 *
 * @example
 * const rollCall = await openRollCall(room)
 * rollCall.on('asked', (by) => console.log(`${by} is calling the roll`))
 */
export function openRollCall(room: Room, options: CallOptions = {}): Promise<RollCall> {
  return openInRoom(room, {
    feature: 'roll-call',
    caller: 'openRollCall',
    events: ['asked'],
    limits: options,
    create: startAnswering,
    api: (findAbsent, handle) => ({
      findAbsent: (limits?: CallOptions) => handle.guard('findAbsent', limits, findAbsent),
    }),
  })
}

/** Runs once for a room, however many handles are open. */
function startAnswering({ host, room, resource, send, onMessage }: RoomContext<RollCallEvents>) {
  const calls = new Set<MachineRunner<Input, Effect>>()
  const sendFrame = (to: Endpoint, frame: Frame) => {
    send(to, encodeFrame(frame)).catch(host.report.failure('sending'))
  }

  onMessage((from, bytes) => {
    const frame = tryDecodeFrame(bytes)
    if (frame === undefined) {
      host.report.dropped('malformed')
    } else if (frame.kind === 'ask') {
      sendFrame(from, { kind: 'here' })
      resource.emit('asked', from.id)
    } else {
      for (const call of calls) {
        call.dispatch({ kind: 'answered', connectionId: from.connectionId })
      }
    }
  })

  return async function findAbsent(options: CallOptions): Promise<Endpoint[]> {
    room.requireSend() // The caller should learn of this, and `sendFrame` only counts failures.

    const result = Promise.withResolvers<Endpoint[]>()
    const call = new MachineRunner<Input, Effect>(new RollCallMachine(room.members), (effect) => {
      if (effect.kind === 'ask') {
        sendFrame(effect.member, { kind: 'ask' })
      } else {
        result.resolve(effect.absent)
      }
    })

    try {
      calls.add(call)
      call.dispatch({ kind: 'wake' }) // A machine does nothing before its first input.
      const limits = { ...options, closed: resource.closed }
      return await within('the roll call', limits, () => result.promise)
    } finally {
      calls.delete(call)
      call.stop()
    }
  }
}
