// Tells a Durable Object when the access of another library's client ends.

/** Header of an upgrade, set by the Worker: a time in ms, or `Infinity`. */
export const SOCKET_EXPIRY_HEADER = 'X-Waypost-Socket-Expiry'
