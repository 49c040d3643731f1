// Preserves the DTLS roles of a connection across ICE restarts.
//
// Firefox ESR 153 may change its role when it answers a restart (2026-12-25). Chromium refuses that answer with "Failed to set SSL role for
// the transport". If the offer specifies a role, the answer must take the opposite one (RFC 4145, section 4.1).

type Description = { readonly sdp: string } | null

interface Negotiated {
  readonly currentLocalDescription: Description
  readonly currentRemoteDescription: Description
}

const roleIn = (description: Description) => description?.sdp.match(/^a=setup:(active|passive)/m)?.[1]

/** Writes the peer's current role into its offer. The first offer on a connection is returned unchanged. */
export function withCurrentRole(offer: string, connection: Negotiated): string {
  const ours = roleIn(connection.currentLocalDescription)
  const theirs =
    roleIn(connection.currentRemoteDescription) ?? (ours && (ours === 'active' ? 'passive' : 'active'))
  return theirs === undefined ? offer : offer.replace(/^a=setup:actpass/gm, `a=setup:${theirs}`)
}
