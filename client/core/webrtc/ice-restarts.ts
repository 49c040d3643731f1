// Works around two browser faults that break ICE restarts between Firefox and Chromium.
// webrtc-path.ts passes session descriptions and candidates through these functions.

type Description = { readonly sdp: string } | null

interface Negotiated {
  readonly currentLocalDescription: Description
  readonly currentRemoteDescription: Description
}

function readDtlsRole(description: Description): string | undefined {
  return description?.sdp.match(/^a=setup:(active|passive)/m)?.[1]
}

/**
 * Writes the peer's current DTLS role into its offer. The first offer on a connection is returned
 * unchanged.
 *
 * Firefox ESR 153 may change its role when it answers a restart (2026-12-25). Chromium refuses that
 * answer with "Failed to set SSL role for the transport". If the offer specifies a role, the answer
 * must take the opposite one (RFC 4145, section 4.1).
 */
export function withCurrentRole(offer: string, connection: Negotiated): string {
  // If the peer's last description was an offer, it may name no role. It then has the opposite of
  // ours.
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
const TYPE_UNIT = 2 ** 24

/**
 * In Firefox, ranks our UDP host candidates just below peer-reflexive ones. `text` is anything that
 * we signal and that contains candidates.
 *
 * After a restart, Chromium 156 also tries Firefox's old port, where Firefox ESR 153 answers checks
 * but discards data (2026-12-26). If a check from the new port arrives before its candidate,
 * Chromium knows that port only as peer-reflexive. It would then prefer the old host candidate, and
 * never try the new one again. See decision 7.
 */
export function withLowHostPriority(text: string): string {
  if (!globalThis.navigator?.userAgent?.includes('Firefox/')) {
    return text
  }

  // The pattern matches the priority of a UDP host candidate, of which we replace the top byte.
  return text.replace(/(?<=candidate:\S+ \d+ UDP )\d+(?= \S+ \d+ typ host)/gi, (priority) =>
    String(HOST_TYPE_PREFERENCE * TYPE_UNIT + (Number(priority) % TYPE_UNIT)),
  )
}
