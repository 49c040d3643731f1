// Timeouts and error messages that the uploads and downloads of files share. Each read or write is
// wrapped in `waitForStep`, which runs a `StallDetector` (protocol/core/channels/stall-detector.ts)
// to decide when a transfer without progress has failed.

import { WaypostError } from '../../../../protocol/core/base/errors.ts'
import {
  StallDetector,
  type StallEffect,
  type StallInput,
} from '../../../../protocol/core/channels/stall-detector.ts'
import { MachineRunner } from '../../base/machine-runner.ts'
import { NO_REASON, type PeerStream, TIMED_OUT } from '../../streams/stream.ts'

/** Returns the `code` of an error. An error that the application has thrown may have none. */
export function errorCode(error: unknown): WaypostError['code'] | undefined {
  return (error as WaypostError).code
}

/** Returns the code with which we reset a stream, to tell the peer why we have given up. */
export function resetCodeFor(error: unknown): number {
  return errorCode(error) === 'timeout' ? TIMED_OUT : NO_REASON
}

export function stalledError(ms: number): WaypostError {
  return new WaypostError('timeout', `the file transfer made no progress for ${ms} ms`)
}

export function peerLeftError(peerRole: 'sender' | 'receiver'): WaypostError {
  const hint =
    'Send the file again when the peer is back. Between persistent identities, it continues where it stopped.'
  return new WaypostError('peer-unreachable', `the ${peerRole} left before the file was complete`, {
    hint,
  })
}

/**
 * Rewords a reset, which on the stream of a file can only mean that the other side has given up.
 */
export function explainReset(error: unknown, peerRole: 'sender' | 'receiver'): unknown {
  if (errorCode(error) !== 'reset') {
    return error
  }

  const hint = 'It aborted its call, closed the room, or could not read or store the file.'
  return new WaypostError('reset', `the ${peerRole} cancelled the file transfer`, { hint })
}

/**
 * Waits for one step of a transfer, such as a read or a write. Rejects with `peer-unreachable` when
 * the peer has left for good, and with `timeout` when the transfer stalls.
 *
 * With a `timeoutMs`, the step fails after that long without progress, whatever the cause. Without
 * one, a default applies that counts only the time in which the peer is reachable, so the transfer
 * survives a network outage.
 *
 * `currentStream` is a function because a resumed transfer continues on a new stream.
 */
export function waitForStep<Result>(
  step: Promise<Result>,
  currentStream: () => PeerStream,
  peerRole: 'sender' | 'receiver',
  timeoutMs: number | undefined,
): Promise<Result> {
  const failure = Promise.withResolvers<never>()
  const expectsData = peerRole === 'sender'

  // The detector has no access to the stream. It asks us to `inspect` the stream's progress, or to
  // `probe` whether the peer still responds, and we send the answer back through `runner`.
  const perform = (effect: StallEffect): void => {
    switch (effect.kind) {
      case 'inspect':
        return runner.dispatch({
          kind: 'inspected',
          progressAtMs: currentStream().progressAtMs(expectsData),
          hasPeerLeft: currentStream().remote.hasLeft(),
        })

      case 'probe':
        void currentStream()
          .remote.probe()
          .then((isAnswered) => runner.dispatch({ kind: 'probed', isAnswered }))
        return

      case 'peerLeft':
        return failure.reject(peerLeftError(peerRole))

      case 'stalled':
        return failure.reject(stalledError(effect.forMs))
    }
  }

  const runner = new MachineRunner<StallInput, StallEffect>(new StallDetector(timeoutMs), perform)
  runner.dispatch({ kind: 'start' })

  return Promise.race([step, failure.promise]).finally(() => runner.stop())
}
