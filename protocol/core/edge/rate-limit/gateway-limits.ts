// Rate limits of the Worker, for each address, peer and network. Deployments can change them.

/**
 * Requests per second from one address, in each isolate. Offices and mobile carriers share an address. A page makes four requests when it
 * opens, then one a minute. Above: `rate-limited`. 0: no limit, as for the next two.
 */
export const RATE_ADDRESS_PER_SECOND = 100
/** Requests per second from one peer, which its pass names. Most of its traffic uses sockets. */
export const RATE_PEER_PER_SECOND = 50
/** Requests per second for one network, in each isolate. So one application cannot use up what others need. */
export const RATE_NETWORK_PER_SECOND = 2_000
/** The burst, in seconds of the rate. A page sends many requests when it opens, and few later. */
export const RATE_BURST_SECONDS = 10

/**
 * Requests per second at which an isolate is overloaded, refused ones included. They take about a
 * quarter of a core. Then each address can send only what a page needs to open. Above that:
 * `rate-limited`, before any other work. 0: no limit.
 */
export const PRESSED_PER_SECOND = 500

/** Open sockets from one address in one room or mailbox. Also the number of new ones at once, and in a minute. Above: `edge-busy`. */
export const ADDRESS_CONNECTIONS_MAX = 100
