// Names for the kinds of traffic, and for the paths that it can take.

/** When a feature limits the bandwidth, each kind of traffic gets its own share. */
export const SHARES = ['bulk', 'live', 'consensus', 'telemetry', 'control'] as const
/**
 * A class of traffic: `bulk`, `live`, `consensus`, `telemetry` or `control`. Each gets its own
 * share of a limited bandwidth.
 */
export type Share = (typeof SHARES)[number]

/** A direct path is a WebRTC connection, or a TCP connection between Node peers. */
export type PathName = 'direct' | 'relay'
