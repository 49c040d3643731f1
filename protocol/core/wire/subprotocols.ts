// Reads the subprotocols that a client offers when it opens a WebSocket. Browsers cannot set other
// headers on that request, so our clients use subprotocols to send their pass and first frame.

/** The value of the `Sec-WebSocket-Protocol` header, if the request has one. */
export type SubprotocolHeader = string | null | undefined

export function splitSubprotocols(header: SubprotocolHeader): string[] {
  return header?.split(',').map((subprotocol) => subprotocol.trim()) ?? []
}

/** Returns the subprotocols that begin with the prefix, without it. */
export function valuesWithPrefix(header: SubprotocolHeader, prefix: string): string[] {
  return splitSubprotocols(header)
    .filter((subprotocol) => subprotocol.startsWith(prefix))
    .map((subprotocol) => subprotocol.slice(prefix.length))
}
