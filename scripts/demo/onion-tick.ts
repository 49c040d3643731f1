// The tick of the onion routes in the sample and the demo. With the default of five seconds, a
// visitor would wait two minutes for the first answer. All their peers share one process, which
// needs up to a second of CPU time in each tick, so a shorter one would lose cells.

export const LOCAL_TICK_MS = 1_500
