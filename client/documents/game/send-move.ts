// The player's side of a move. We repeat a move only after a `not-host` reply, which proves that it
// has not run. A host that is replaced without answering may have run it, so that is an error.
//
// The reply and the new state travel separately, and the state can be lost with its host. A move
// therefore resolves only once our own state shows it. If it is undone later, we see the rollback.

import { WaypostError } from '../../../protocol/core/base/errors.ts'
import { sleep } from '../../../protocol/core/base/promises.ts'
import { includesVersion, isVersion, type StoredState } from '../../../protocol/documents/game.ts'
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

type Host = Table['room']['host']

interface DoneMove extends DoneReply {
  /** The host that has run the move. */
  readonly host: Host
}

/** Resolves once a host has run the move. */
export async function sendMove(
  room: Table['room'],
  request: MoveRequest,
  limits: Limits,
): Promise<DoneMove> {
  for (;;) {
    limits.signal.throwIfAborted()

    const { host } = room
    const reply = await askHost(room, host, request, limits)
    if (reply?.kind === 'done' && isVersion(reply.version)) {
      return { ...reply, host }
    }

    if (reply?.kind === 'no-seat') {
      throw new WaypostError('not-allowed', 'move: this tab has no seat', {
        hint: 'All seats are taken, or the user plays in a newer tab. See `game.seats`.',
      })
    }

    if (reply?.kind !== 'not-host') {
      throw new WaypostError('declined', "move: the host's reply is malformed")
    }

    await sleep(RETRY_DELAY_MS, limits.signal)
  }
}

/** A modified host can reply with anything. */
function askHost(
  room: Table['room'],
  host: Host,
  request: MoveRequest,
  { signal, timeoutMs }: Limits,
): Promise<MoveReply | undefined> {
  const channel = room.channel<MoveRequest, MoveReply>(GAME_NAME)

  return whileHostStays(room, host, signal, (ended) =>
    channel.request(request, { to: host, timeoutMs, signal: ended }),
  )
}

/** Resolves once our copy of the state includes the move. */
export function waitUntilShown(table: Table, { host, version }: DoneMove, signal: AbortSignal) {
  const isIncluded = ({ history }: StoredState) => includesVersion(history, version)

  return whileHostStays(table.room, host, signal, (ended) => waitForState(table, isIncluded, ended))
}

/** Waits for something that a host owes us, and gives up if that host is replaced. */
async function whileHostStays<Result>(
  room: Table['room'],
  host: Host,
  signal: AbortSignal,
  wait: (ended: AbortSignal) => Promise<Result>,
): Promise<Result> {
  const givenUp = new AbortController()

  let alarm: Alarm | undefined
  const stopWatching = onReplaced(room, host, () => {
    alarm = setAlarm(nowMs() + LATE_ANSWER_MS, () => givenUp.abort())
  })

  try {
    return await wait(AbortSignal.any([signal, givenUp.signal]))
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
