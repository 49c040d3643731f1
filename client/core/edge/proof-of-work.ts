// Computes the proof of work that an edge can demand before it admits a client. The work consists
// of several puzzles, each of which is a search for a nonce that gives a suitable SHA-256 hash.
//
// The search must not block the page, so it runs in a Web Worker if possible. Where none is
// available, as in Node or under a strict content security policy, it runs on this thread in slices
// of a few milliseconds.

import { type Challenge, challengeFromText } from '../../../protocol/core/admission/challenge.ts'
import {
  PROOF_OF_WORK_BYTES,
  PROOF_OF_WORK_PUZZLES,
} from '../../../protocol/core/admission/limits.ts'
import { proofOfWorkBinding } from '../../../protocol/core/admission/proof-of-work.ts'
import {
  nonceSearcher,
  sha256Block,
} from '../../../protocol/core/admission/proof-of-work-solver.ts'
import { WaypostError } from '../../../protocol/core/base/errors.ts'
import { orAborted } from '../../../protocol/core/base/promises.ts'
import type { Hash } from '../../../protocol/core/crypto/suite.ts'
import { nextTurn } from '../base/next-turn.ts'

export interface ProofOfWorkTask {
  readonly challenge: Uint8Array
  /** Ties the work to one edge and one peer, so that it cannot be reused. */
  readonly binding: Uint8Array
  /** The difficulty of each puzzle. Each further bit doubles the expected work. */
  readonly bits: number
  readonly puzzles: number
}

export interface ProofOfWorkOptions {
  readonly signal?: AbortSignal | undefined
}

/** Duration of one slice of work. It is half a frame at 60 Hz, so the page stays responsive. */
const SLICE_MS = 8
/**
 * Maximum difficulty that is solved on the main thread. That difficulty needs about 16,000 hashes
 * (10 ms), whereas a Worker needs 30 ms just to start.
 */
const INLINE_BITS_MAX = 10
/**
 * Number of nonces to try between two checks of the clock. That takes less than a millisecond, so a
 * slice ends on time.
 */
const TRIES_PER_CLOCK_CHECK = 512

/** A challenge and its proof of work, which may still be in progress. */
export interface ChallengeAnswer {
  readonly challenge: Challenge
  readonly proofOfWork: Uint8Array | Promise<Uint8Array>
}

/** Answers a challenge for a pass. Resolves to undefined if the challenge is malformed. */
export async function answerChallenge(
  hash: Hash,
  text: string,
  audience: Uint8Array,
  peer: Uint8Array,
  options: ProofOfWorkOptions,
): Promise<ChallengeAnswer | undefined> {
  const challenge = challengeFromText(text)
  if (challenge === undefined) {
    return undefined
  }

  const demandsWork = challenge.bits !== 0
  if (!demandsWork) {
    return { challenge, proofOfWork: new Uint8Array(PROOF_OF_WORK_BYTES) }
  }

  const binding = await proofOfWorkBinding(hash, audience, peer)
  return { challenge, proofOfWork: solveChallenge(challenge, binding, options) }
}

/**
 * Computes the proof of work for a challenge from the edge. Rejects with `aborted` when the signal
 * fires.
 */
export async function solveChallenge(
  challenge: Challenge,
  binding: Uint8Array,
  options: ProofOfWorkOptions = {},
): Promise<Uint8Array> {
  return solve(
    { challenge: challenge.bytes, binding, bits: challenge.bits, puzzles: PROOF_OF_WORK_PUZZLES },
    options,
  )
}

/**
 * Resolves to the nonces that solve the task's puzzles. Rejects with `aborted` when the signal
 * fires.
 */
export async function solve(
  task: ProofOfWorkTask,
  { signal = new AbortController().signal }: ProofOfWorkOptions = {},
): Promise<Uint8Array> {
  try {
    signal.throwIfAborted()

    const isWorthAWorker = task.bits > INLINE_BITS_MAX
    const solved = isWorthAWorker ? await solveInWorker(task, signal) : undefined
    return solved ?? (await solveInSlices(task, signal))
  } catch (cause) {
    throw signal.aborted
      ? new WaypostError('aborted', 'the proof of work was aborted', { cause })
      : cause
  }
}

/**
 * Resolves to undefined if no Worker is available or the Worker fails. The caller then does the
 * work on this thread.
 */
async function solveInWorker(
  task: ProofOfWorkTask,
  signal: AbortSignal,
): Promise<Uint8Array | undefined> {
  if (typeof Worker !== 'function' || typeof URL.createObjectURL !== 'function') {
    return undefined
  }

  // The Worker's program is built from source text, so that it needs no file of its own and works
  // with any bundler. These functions must therefore not refer to anything outside themselves. If a
  // bundler adds such a reference, the Worker fails and we do the work on the main thread.
  const program = `(${workerLoop})(${sha256Block},${nonceSearcher})`
  const url = URL.createObjectURL(new Blob([program], { type: 'text/javascript' }))
  let worker: Worker | undefined

  try {
    worker = new Worker(url)
    const { promise, resolve } = Promise.withResolvers<Uint8Array | undefined>()
    worker.addEventListener('error', (event) => {
      event.preventDefault() // Otherwise the browser would report an uncaught error.
      resolve(undefined)
    })
    worker.addEventListener('message', ({ data }: MessageEvent<Uint8Array>) => resolve(data))
    worker.postMessage(task)

    return await orAborted(promise, signal)
  } catch {
    signal.throwIfAborted()
    return undefined // The page's content security policy forbids Workers.
  } finally {
    worker?.terminate()
    URL.revokeObjectURL(url)
  }
}

/**
 * Runs in the Worker. It returns to its event loop often, because Chromium lets a busy Worker keep
 * running for two seconds after it has been terminated.
 */
function workerLoop(block: typeof sha256Block, createSearcher: typeof nonceSearcher): void {
  addEventListener('message', (event: MessageEvent<ProofOfWorkTask>) => {
    const { challenge, binding, bits, puzzles } = event.data
    const searcher = createSearcher(block(), challenge, binding, bits, puzzles)
    const triesPerTurn = 16_384

    // Each message that we send to ourselves runs one batch of tries.
    const turns = new MessageChannel()
    turns.port1.onmessage = () => {
      if (searcher.step(triesPerTurn)) {
        postMessage(searcher.proofOfWork())
      } else {
        turns.port2.postMessage(null)
      }
    }

    turns.port2.postMessage(null)
  })
}

async function solveInSlices(task: ProofOfWorkTask, signal: AbortSignal): Promise<Uint8Array> {
  const { challenge, binding, bits, puzzles } = task
  const searcher = nonceSearcher(sha256Block(), challenge, binding, bits, puzzles)

  for (;;) {
    const untilMs = performance.now() + SLICE_MS
    while (performance.now() < untilMs) {
      if (searcher.step(TRIES_PER_CLOCK_CHECK)) {
        return searcher.proofOfWork()
      }
    }

    await nextTurn()
    signal.throwIfAborted()
  }
}
