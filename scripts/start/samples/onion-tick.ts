// The tick of the onion routes in the sample. With the default of five seconds, a visitor would wait
// two minutes for the first answer. All the sample's peers share one process, which needs about a
// second of CPU time in each tick, so a shorter one would lose cells.

export const SAMPLE_TICK_MS = 1_500
