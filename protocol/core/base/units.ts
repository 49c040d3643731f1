// Units of size and time. The name of a constant or field ends with its unit, as in `…_BYTES_MAX`
// and `…Ms`.

export const KIB = 1024
export const MIB = 1024 * KIB

export const SECOND_MS = 1_000
export const MINUTE_MS = 60_000
export const HOUR_MS = 3_600_000
export const DAY_MS = 86_400_000

/**
 * Stands for the absence of a deadline. It compares as later than any time, so `Math.min` needs no
 * special case.
 */
export const NEVER = Number.POSITIVE_INFINITY
/** The time of something that has not happened yet. It compares as earlier than any time. */
export const LONG_AGO = Number.NEGATIVE_INFINITY

export const NO_BYTES = /* @__PURE__ */ new Uint8Array()
