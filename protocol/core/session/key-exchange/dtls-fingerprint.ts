// Reads the DTLS certificate's fingerprint from a session description. The fingerprint binds a
// direct connection to its link.
//
// If a description has several fingerprints, the browser chooses which one to check (RFC 8122,
// section 5.1). Any fingerprint line that we ignored could name an attacker's certificate, so we
// require all of them to be identical. Firefox ESR 153 writes a single SHA-256 line.

const ANY_LINE = /^[ \t]*a[ \t]*=[ \t]*fingerprint.*/gim
const SHA_256_LINE = /^a=fingerprint:sha-256 ([0-9a-f]{2}(?::[0-9a-f]{2}){31})$/

/** Returns undefined unless every fingerprint line has the same SHA-256 fingerprint. */
export function parseFingerprint(sdp: string): Uint8Array | undefined {
  const lines = sdp.match(ANY_LINE)?.map((line) => line.trimEnd().toLowerCase())
  const [line = '', ...differentLines] = new Set(lines)

  const hex = SHA_256_LINE.exec(line)?.[1]
  if (hex === undefined || differentLines.length > 0) {
    return undefined
  }

  return Uint8Array.from(hex.split(':'), (byte) => Number.parseInt(byte, 16))
}
