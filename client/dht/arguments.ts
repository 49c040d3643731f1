// Validates the arguments that an application passes to the DHT. Error messages begin with
// `method`, the name of the method that was called.

import { utf8 } from '../../protocol/core/base/bytes.ts'
import {
  DHT_SALT_BYTES_MAX,
  DHT_TTL_SECONDS_MAX,
  DHT_TTL_SECONDS_MIN,
} from '../../protocol/dht/limits.ts'
import { checkDuration } from '../core/index.ts'
import type { ContentProgress, FindOptions } from './api.ts'

/**
 * Returns the TTL in milliseconds, rounded up to a multiple of 1,000. The default is the maximum
 * for this kind of record.
 */
export function parseTtl(
  method: string,
  ttlMs: number | undefined,
  kind: keyof typeof DHT_TTL_SECONDS_MAX,
): number {
  const minMs = DHT_TTL_SECONDS_MIN * 1_000
  const maxMs = DHT_TTL_SECONDS_MAX[kind] * 1_000
  checkDuration(`${method}: ttlMs`, ttlMs, maxMs)

  if (ttlMs !== undefined && ttlMs < minMs) {
    throw new RangeError(`${method}: ttlMs must be at least ${minMs}`)
  }

  return toTtlSeconds(kind, ttlMs ?? maxMs) * 1_000
}

/**
 * Converts a TTL to whole seconds, rounding up and clamping it to the limits for this kind of
 * record.
 */
export function toTtlSeconds(kind: keyof typeof DHT_TTL_SECONDS_MAX, ms: number): number {
  return Math.min(DHT_TTL_SECONDS_MAX[kind], Math.max(DHT_TTL_SECONDS_MIN, Math.ceil(ms / 1_000)))
}

export function parseThorough(method: string, { thorough = false }: FindOptions): boolean {
  if (typeof thorough !== 'boolean') {
    throw new TypeError(`${method}: thorough must be a boolean`)
  }

  return thorough
}

/** Encodes a name as the salt that is hashed into its DHT key. */
export function nameToSalt(method: string, name: unknown): Uint8Array {
  if (typeof name !== 'string') {
    throw new TypeError(`${method}: the name must be a string`)
  }

  const salt = utf8(name)
  if (salt.length === 0 || salt.length > DHT_SALT_BYTES_MAX || !name.isWellFormed()) {
    throw new RangeError(`${method}: the name must be 1 to ${DHT_SALT_BYTES_MAX} bytes of text`)
  }

  return salt
}

export function toBytes(data: unknown): Uint8Array {
  if (data instanceof Uint8Array) {
    return data
  }

  if (data instanceof ArrayBuffer) {
    return new Uint8Array(data)
  }

  if (ArrayBuffer.isView(data)) {
    return new Uint8Array(data.buffer, data.byteOffset, data.byteLength)
  }

  throw new TypeError(
    'put: the content must be a Uint8Array, another ArrayBuffer view, or an ArrayBuffer',
  )
}

/**
 * Wraps the application's progress callback, so that an exception in it is reported without
 * aborting the transfer.
 */
export function wrapProgressCallback(
  method: string,
  onProgress: unknown,
): (progress: ContentProgress) => void {
  if (onProgress === undefined) {
    return () => {}
  }

  if (typeof onProgress !== 'function') {
    throw new TypeError(`${method}: onProgress must be a function`)
  }

  return (progress) => {
    const fraction = completedFraction(progress)

    try {
      onProgress(fraction, progress)
    } catch (error) {
      // Rethrow outside the transfer, where the error is reported as an uncaught exception.
      queueMicrotask(() => {
        throw error
      })
    }
  }
}

function completedFraction({ bytes, total }: ContentProgress): number {
  // The size is not known yet.
  if (total === undefined) {
    return 0
  }

  // Empty content is complete at once.
  return total === 0 ? 1 : bytes / total
}
