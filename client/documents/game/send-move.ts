// The player's side of a move. We repeat a move only after a `not-host` reply, which proves that it
// has not run. A host that is replaced without answering may have run it, so that is an error.

import { WaypostError } from '../../../protocol/core/base/errors.ts'
import { type Alarm, nowMs, setAlarm } from '../../core/index.ts'
import { GAME_NAME, type MoveReply, type MoveRequest, onReplaced, type Table } from './table.ts'

/**
 * Peers learn of a new host at slightly different times, so after `not-host` we wait this long for
 * either side to catch up.
 */
const RETRY_DELAY_MS = 200

/**
 * How long we still wait for a host that has been replaced. If it has only lost its socket, its
 * answer tells us whether the move has run.
 */
const LATE_ANSWER_MS = 1_000

/**
 * `signal` ends the whole move. `timeoutMs` only keeps a single request from ending before that.
 */
interface Limits {
  readonly signal: AbortSignal
  readonly timeoutMs: number
}

/** Resolves with the move's result. */
export async function sendMove(
  room: Table['room'],
  request: MoveRequest,
  limits: Limits,
): Promise<unknown> {
  for (;;) {
    limits.signal.throwIfAborted()

    const reply = await askHost(room, request, limits)
    if (reply?.kind === 'done') {
      return reply.result
    }

    if (reply?.kind === 'no-seat') {
      throw new WaypostError('not-allowed', 'move: this tab has no seat', {
        hint: 'All seats are taken, or the user plays in a newer tab. See `game.seats`.',
      })
    }

    if (reply?.kind !== 'not-host') {
      throw new WaypostError('declined', "move: the host's reply is malformed")
    }

    await new Promise<void>((resolve) => setAlarm(nowMs() + RETRY_DELAY_MS, resolve))
  }
}

/** A modified host can reply with anything. */
async function askHost(
  room: Table['room'],
  request: MoveRequest,
  { signal, timeoutMs }: Limits,
): Promise<MoveReply | undefined> {
  const { host } = room
  const givenUp = new AbortController()

  let alarm: Alarm | undefined
  const stopWatching = onReplaced(room, host, () => {
    alarm = setAlarm(nowMs() + LATE_ANSWER_MS, () => givenUp.abort())
  })

  try {
    return await room.channel<MoveRequest, MoveReply>(GAME_NAME).request(request, {
      to: host,
      timeoutMs,
      signal: AbortSignal.any([signal, givenUp.signal]),
    })
  } catch (cause) {
    const hasLeft = (cause as WaypostError).code === 'peer-unreachable' && room.host !== host
    if (hasLeft || givenUp.signal.aborted) {
      throw new WaypostError('host-changed', 'move: the host was replaced before it answered', {
        cause,
        hint: 'The host left, froze or lost its network. `game.state` shows whether the move counts.',
      })
    }

    throw cause
  } finally {
    stopWatching()
    alarm?.cancel()
  }
}
