// The limits of the WebTorrent tracker. Those of its sockets are in protocol/core/json-socket.ts.

/** Swarms of one socket, which must fit into its attachment. Above: a failure. Also the swarms in one scrape. */
export const TRACKER_SWARMS_MAX = 64
/** Offers in one announce. Further offers are ignored. */
export const TRACKER_OFFERS_MAX = 10
/** Each announce wakes the object. */
export const TRACKER_INTERVAL_SECONDS = 30
/** Trystero sends one offer with each announce. So a new member gets the shortest interval that Trystero accepts. */
export const TRACKER_WARM_UP = { announces: 30, intervalSeconds: 10 } as const
/** A socket that is silent for this time is closed. Passive Trystero clients announce every two minutes. */
export const TRACKER_SILENCE_MS = 300_000
/** Sockets with the same peer id that get one answer. Further sockets get nothing. */
export const TRACKER_RECEIVERS_MAX = 4
