// Works around two browser faults that break ICE restarts between Firefox and Chromium.
// A call passes its session descriptions and candidates through these functions.

type Description = { readonly sdp: string } | null

interface Negotiated {
  readonly currentLocalDescription: Description
  readonly currentRemoteDescription: Description
}

function readDtlsRole(description: Description): string | undefined {
  return description?.sdp.match(/^a=setup:(active|passive)/m)?.[1]
}

/**
 * Keeps the DTLS roles the same across a restart. One side of a connection is `active` and the
 * other `passive`. An offer normally says `actpass`, which lets the answer choose.
 *
 * Firefox may choose a different role than before (seen in ESR 153 on 2026-12-25), and Chromium
 * refuses that answer with "Failed to set SSL role for the transport". So we write the peer's
 * current role into its offer, which leaves the answer no choice (RFC 4145, section 4.1). The first
 * offer on a connection is returned unchanged.
 */
export function withCurrentRole(offer: string, connection: Negotiated): string {
  // If the peer's last description said `actpass`, we infer its role from ours.
  const ours = readDtlsRole(connection.currentLocalDescription)
  const oppositeOfOurs = ours && (ours === 'active' ? 'passive' : 'active')
  const theirs = readDtlsRole(connection.currentRemoteDescription) ?? oppositeOfOurs

  return theirs === undefined ? offer : offer.replace(/^a=setup:actpass/gm, `a=setup:${theirs}`)
}

/**
 * The top byte of an ICE priority ranks the candidate's type. We give host candidates 109, which is
 * just below the 110 of peer-reflexive candidates (RFC 8445, section 5.1.2.2).
 */
const HOST_TYPE_PREFERENCE = 109
const TOP_BYTE_UNIT = 2 ** 24

/**
 * Keeps Chromium from choosing Firefox's old port after a restart.
 *
 * A *host* candidate is an address that Firefox has signaled. A *peer-reflexive* one is an address
 * from which Chromium has received a check before it was signaled, and normally ranks lower. If the
 * new port becomes known in that way, Chromium stays with the old one, where Firefox answers checks
 * but discards data (seen with Chromium 156 and Firefox ESR 153 on 2026-12-26).
 *
 * So in Firefox, we rank our UDP host candidates just below peer-reflexive ones. `text` is any
 * outgoing signal that contains candidates.
 */
export function withLowHostPriority(text: string): string {
  if (!globalThis.navigator?.userAgent?.includes('Firefox/')) {
    return text
  }

  // The pattern matches the priority of a UDP host candidate, of which we replace the top byte.
  return text.replace(/(?<=candidate:\S+ \d+ UDP )\d+(?= \S+ \d+ typ host)/gi, (priority) =>
    String(HOST_TYPE_PREFERENCE * TOP_BYTE_UNIT + (Number(priority) % TOP_BYTE_UNIT)),
  )
}
