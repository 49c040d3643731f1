// Validates the arguments that an application passes to the DHT. `what` is the name of the method,
// which the error messages begin with.

import { utf8 } from '../../protocol/core/base/bytes.ts'
import {
  DHT_SALT_BYTES_MAX,
  DHT_TTL_SECONDS_MAX,
  DHT_TTL_SECONDS_MIN,
} from '../../protocol/dht/limits.ts'
import { checkDuration } from '../core/index.ts'
import type { ContentProgress, FindOptions } from './api.ts'
import { toTtlSeconds } from './content.ts'

/** Returns the TTL rounded up to whole seconds. The default is the maximum for this kind. */
export function parseTtl(
  what: string,
  ttlMs: number | undefined,
  kind: keyof typeof DHT_TTL_SECONDS_MAX,
): number {
  const maxMs = DHT_TTL_SECONDS_MAX[kind] * 1_000
  checkDuration(`${what}: ttlMs`, ttlMs, maxMs)

  if (ttlMs !== undefined && ttlMs < DHT_TTL_SECONDS_MIN * 1_000) {
    throw new RangeError(`${what}: ttlMs must be at least ${DHT_TTL_SECONDS_MIN * 1_000}`)
  }

  return toTtlSeconds(kind, ttlMs ?? maxMs) * 1_000
}

export function parseThorough(what: string, { thorough = false }: FindOptions): boolean {
  if (typeof thorough !== 'boolean') {
    throw new TypeError(`${what}: thorough must be a boolean`)
  }

  return thorough
}

export function nameToSalt(what: string, name: unknown): Uint8Array {
  if (typeof name !== 'string') {
    throw new TypeError(`${what}: the name must be a string`)
  }

  const salt = utf8(name)
  if (salt.length === 0 || salt.length > DHT_SALT_BYTES_MAX || !name.isWellFormed()) {
    throw new RangeError(`${what}: the name must be 1 to ${DHT_SALT_BYTES_MAX} bytes of text`)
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
  what: string,
  onProgress: unknown,
): (progress: ContentProgress) => void {
  if (onProgress === undefined) {
    return () => {}
  }

  if (typeof onProgress !== 'function') {
    throw new TypeError(`${what}: onProgress must be a function`)
  }

  return (progress) => {
    const fraction = progress.total === 0 ? 1 : progress.bytes / (progress.total ?? Infinity)

    try {
      onProgress(fraction, progress)
    } catch (error) {
      queueMicrotask(() => {
        throw error
      })
    }
  }
}
