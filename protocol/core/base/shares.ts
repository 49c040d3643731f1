// The kinds of traffic. If a feature limits the bandwidth, each kind gets its share.

export const SHARES = ['bulk', 'live', 'consensus', 'telemetry', 'control'] as const
export type Share = (typeof SHARES)[number]
