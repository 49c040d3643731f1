// The function that the fuzzer calls. The first byte of its input selects one of a feature's
// decoders, which receives the rest.

import { checkDecoder, type Decoders } from '../support/decoder.ts'

/**
 * The part of Jazzer.js's runtime with which instrumented modules register their coverage counters.
 */
declare const Fuzzer: {
  readonly coverageTracker: { createModuleCounters(count: number): Uint8Array }
}

const SHAPE_COUNTERS = 4_096

/** Summarizes a decoded value by its kinds and the names of its fields. */
export function shapeOf(value: unknown, depth = 2): string {
  if (typeof value !== 'object' || value === null) {
    return typeof value
  }

  if (ArrayBuffer.isView(value)) {
    return 'bytes'
  }

  if (Array.isArray(value)) {
    return `[${value.length > 0 && depth > 0 ? shapeOf(value.at(-1), depth - 1) : ''}]`
  }

  if (depth === 0) {
    return 'object'
  }

  const fields = Object.entries(value).filter(([, field]) => field !== undefined)

  // Only word-like names count, and only a few of them, because some decoders let the input choose
  // the names.
  const known = fields.filter(([name]) => /^[a-z]{3,}\w*$/.test(name)).slice(0, 12)
  return `{${known.map(([name, field]) => (name === 'kind' ? field : `${name}:${shapeOf(field, depth - 1)}`))}}`
}

export function targetOf(decoders: Decoders): (data: Uint8Array) => Promise<void> {
  const all = Object.values(decoders).flatMap((ofFile) => Object.values(ofFile))

  // Most formats are tables for one generic codec, so their frames all run the same code. To the
  // fuzzer, a new shape of a decoded value therefore also counts as new coverage.
  const counters = Fuzzer.coverageTracker.createModuleCounters(SHAPE_COUNTERS)
  return async (data) => {
    const index = (data[0] ?? 0) % all.length
    const value = await checkDecoder(all[index]!, data.subarray(1))
    let counter = index

    for (const letter of shapeOf(value)) {
      counter = (Math.imul(counter, 31) + letter.charCodeAt(0)) >>> 0
    }

    counters[counter % SHAPE_COUNTERS] = 1
  }
}
