// What `deploy` and `serve` say about an open edge that uses Cloudflare's TURN service.

import { CLOUDFLARE_TURN_CENTS } from '../protocol/core/webrtc/paths/limits.ts'

export const OPEN_TURN_RISK = `anyone can get TURN credentials from it, and relay traffic at your expense (${CLOUDFLARE_TURN_CENTS} cents per GB)`
