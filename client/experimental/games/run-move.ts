// Runs the application's code on a copy of the state, and checks what it has done.

import { WaypostError } from '../../../protocol/core/base/errors.ts'
import { equalBytes } from '../../../protocol/core/base/formats/bytes.ts'
import { encodeCbor } from '../../../protocol/core/base/formats/cbor.ts'
import { KIB } from '../../../protocol/core/base/units.ts'
import { logToConsole } from '../../core/index.ts'

/**
 * Each move stores and sends the whole state. Up to this size, it fits into a live frame, and so
 * reaches the players at once. A move that exceeds it is declined. The same limit serves for
 * replies.
 */
const VALUE_BYTES_MAX = 60 * KIB

/** A longer message of an error is cut off, so that it always fits into a reply. */
const MESSAGE_LENGTH_MAX = 1_000

/** Throws if the value cannot be stored or sent. */
export function encode(value: unknown, what: string): Uint8Array {
  const bytes = encodeCbor([value], what)
  if (bytes.length > VALUE_BYTES_MAX) {
    const problem = `the game's ${what} has ${bytes.length} bytes; ${VALUE_BYTES_MAX} are allowed`
    throw new WaypostError('too-large', problem)
  }

  return bytes
}

/** Lets `move` change `state`. The caller must discard the state if this throws. */
export function runMove(state: unknown, move: () => unknown) {
  const before = encodeCbor([state], 'state')

  const result = move()
  if (result instanceof Promise) {
    result.catch(logToConsole)
    throw new TypeError('a move must not be async')
  }

  const hasChanged = !equalBytes(encode(state, 'state'), before)
  if (!hasChanged && hasFieldsOf(result, state) && !equalBytes(encode(result, 'reply'), before)) {
    throw new TypeError('a move must change the state in place, and not return a new one')
  }

  return { result, hasChanged }
}

/** Recognizes the result of a move that was written like a reducer, and would do nothing. */
function hasFieldsOf(result: unknown, state: unknown): boolean {
  if (typeof result !== 'object' || result === null || Array.isArray(state)) {
    return false
  }

  const fields = Object.entries(state as object).filter(([, value]) => value !== undefined)
  return fields.length > 0 && fields.every(([name]) => name in result)
}

/** Returns what the player is told. For a likely bug, the host's console also gets the stack. */
export function explainFailure(error: unknown): string {
  if (error instanceof TypeError || error instanceof ReferenceError) {
    logToConsole(error)
  }

  const message = String((error as Error | undefined)?.message ?? error)
  return message.slice(0, MESSAGE_LENGTH_MAX).toWellFormed()
}
