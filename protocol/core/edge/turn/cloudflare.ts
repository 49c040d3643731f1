// The addresses of Cloudflare's TURN service, for the edge and for `waypost deploy --turn`
// (developers.cloudflare.com/realtime/turn/generate-credentials, 2026-12).

export const TURN_API_BASE = 'https://rtc.live.cloudflare.com/v1'

export function turnCredentialsUrl(base: string, keyId: string): string {
  return `${base}/turn/keys/${encodeURIComponent(keyId)}/credentials/generate-ice-servers`
}
