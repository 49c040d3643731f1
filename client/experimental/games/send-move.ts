// The player's side of a move. We repeat a move only after a `not-host` reply, which proves that it
// has not run. A host that is replaced without answering may have run it, so that is an error.
//
// The reply and the new state travel separately, and the state can be lost with its host. A move
// therefore resolves only once our own state shows it. If it is undone later, we see the rollback.
//
// `host-changed` waits for the next host's first write. That write overrules whatever the old host
// does later, so the state then shows whether the move counts.

import { WaypostError } from '../../../protocol/core/base/errors.ts'
import { sleep } from '../../../protocol/core/base/promises.ts'
import {
  includesVersion,
  isVersion,
  type StoredState,
  termOf,
} from '../../../protocol/experimental/games/game.ts'
import { type Alarm, nowMs, setAlarm } from '../../core/index.ts'
import {
  type DoneReply,
  GAME_NAME,
  type MoveReply,
  type MoveRequest,
  onReplaced,
  type Table,
  waitForState,
} from './table.ts'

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

const WITHOUT_SEAT = {
  'no-seat': 'all seats are taken',
  'newer-tab': 'this user plays in a newer tab',
}

/** Resolves once a host has run the move. */
export async function sendMove(
  table: Table,
  name: string,
  argument: unknown,
  limits: Limits,
): Promise<DoneReply> {
  for (;;) {
    limits.signal.throwIfAborted()

    const reply = await askHost(table, [name, argument, table.room.now()], limits)
    if (reply?.kind === 'done' && isVersion(reply.version)) {
      return reply
    }

    if (reply?.kind === 'declined' && typeof reply.message === 'string') {
      const cause = new Error(reply.message)
      throw new WaypostError('declined', `move '${name}': ${reply.message}`, {
        cause,
        hint: 'The move has changed nothing. `cause.message` has only the reason.',
      })
    }

    if (reply?.kind === 'no-seat' || reply?.kind === 'newer-tab') {
      throw new WaypostError('not-allowed', `move '${name}': ${WITHOUT_SEAT[reply.kind]}`, {
        hint: 'Check `game.seat` first.',
      })
    }

    if (reply?.kind !== 'not-host') {
      throw new WaypostError('declined', "move: the host's reply is malformed")
    }

    await sleep(RETRY_DELAY_MS, limits.signal)
  }
}

/** A modified host can reply with anything. */
async function askHost(
  table: Table,
  request: MoveRequest,
  { signal, timeoutMs }: Limits,
): Promise<MoveReply | undefined> {
  const { room } = table
  const { host } = room
  const givenUp = new AbortController()

  let alarm: Alarm | undefined
  const stopWatching = onReplaced(room, host, () => {
    alarm = setAlarm(nowMs() + LATE_ANSWER_MS, () => givenUp.abort())
  })

  try {
    const channel = room.channel<MoveRequest, MoveReply>(GAME_NAME)
    const ended = AbortSignal.any([signal, givenUp.signal])
    return await channel.request(request, { to: host, timeoutMs, signal: ended })
  } catch (cause) {
    const hasLeft = (cause as WaypostError).code === 'peer-unreachable' && room.host !== host
    if (!hasLeft && !givenUp.signal.aborted) {
      throw cause
    }

    await waitForState(table, (current) => termOf(current) > host.term, signal)
    throw hostChangedError(cause)
  } finally {
    stopWatching()
    alarm?.cancel()
  }
}

/** Resolves once our copy of the state includes the move. */
export async function waitUntilShown(table: Table, { version }: DoneReply, signal: AbortSignal) {
  const isIncluded = ({ history }: StoredState) => includesVersion(history, version)
  const isDecided = (current: StoredState) => isIncluded(current) || termOf(current) > version.term

  if (!isIncluded(await waitForState(table, isDecided, signal))) {
    throw hostChangedError()
  }
}

function hostChangedError(cause?: unknown): WaypostError {
  return new WaypostError('host-changed', 'move: the host was replaced during the move', {
    cause,
    hint: 'The host left, froze or lost its network. `game.state` shows whether the move counts.',
  })
}
