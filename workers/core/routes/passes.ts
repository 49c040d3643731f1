// The route that issues a *pass*, the temporary credential with which a peer authenticates on other
// routes. The peer must prove that it owns its key, and do any required proof of work. The body has
// one of two lengths (see protocol/core/admission/pass-request.ts), so a body of any other length
// is refused before it is parsed.

import {
  type AdmissionRefusal,
  isAdmissionRefusal,
} from '../../../protocol/core/admission/challenge.ts'
import {
  EPHEMERAL_PASS_REQUEST_BYTES,
  PASS_REQUEST_BYTES,
} from '../../../protocol/core/admission/pass-issuer.ts'
import { issuePass } from '../admission.ts'
import type { EdgeContext, Routes } from '../feature.ts'
import { admitNewPeer, findBan } from '../feature-hooks.ts'
import { counters } from '../metrics/counters.ts'
import { NO_LABELS } from '../metrics/prometheus.ts'
import { type ErrorStatus, refuse, refuseWith } from '../refusal.ts'
import * as s from '../schema.ts'

const Pass = s.object(
  {
    pass: s.base64url,
    expiresAt: s.described('When the pass expires, as a Unix timestamp in milliseconds', s.ms),
  },
  'Pass',
)

interface PassError {
  readonly status: ErrorStatus
  readonly message: string
}

const ERRORS: Readonly<Record<AdmissionRefusal, PassError>> = {
  malformed: {
    status: 400,
    message: `the body must have ${PASS_REQUEST_BYTES} bytes, or ${EPHEMERAL_PASS_REQUEST_BYTES} for an ephemeral identity: challenge, proof of work, public key, signature`,
  },
  'wrong-key': { status: 403, message: 'the key is not that of the peer' },
  'wrong-signature': {
    status: 403,
    message: 'the signature is wrong; sign this challenge, origin and network',
  },
  'wrong-proof-of-work': {
    status: 403,
    message: 'the proof of work is wrong; make it for this challenge, network, origin and key',
  },
  foreign: {
    status: 403,
    message: 'the challenge is for another origin, network or use; get one from GET /v1/bootstrap',
  },
  forged: {
    status: 403,
    message: 'the challenge was not made by this edge; get one from GET /v1/bootstrap',
  },
  expired: {
    status: 410,
    message:
      'the challenge has expired, or this address now needs proof of work; get a new one from GET /v1/bootstrap',
  },
  spent: {
    status: 409,
    message: 'the challenge was used already; get a new one from GET /v1/bootstrap',
  },
}

export const passRoutes: Routes = {
  'POST /v1/passes': {
    summary: 'Get a pass by proving ownership of a key',
    access: 'public',
    priority: 'high',
    query: { network: s.networkName },
    body: s.bytes(
      'Challenge, proof of work, public key and signature, in the layout that protocol/core/admission/README.md specifies',
    ),
    bytesMax: PASS_REQUEST_BYTES,
    responses: { 200: s.json('A pass that is valid for an hour', Pass) },
    errors: {
      400: ['malformed'],
      403: [
        'foreign',
        'forged',
        'wrong-proof-of-work',
        'wrong-key',
        'wrong-signature',
        'blacklisted',
      ],
      409: ['spent'],
      410: ['expired'],
      415: ['unsupported-media-type'],
      429: ['edge-busy'],
    },
    handler: servePass,
  },
}

async function servePass(c: EdgeContext): Promise<Response> {
  const issued = await issuePass(c, c.get('bodyBytes'))
  if (isAdmissionRefusal(issued)) {
    const { status, message } = ERRORS[issued]
    return refuse(c, status, issued, message)
  }

  // Other features, such as the blacklist, may still refuse the peer.
  const refusal = (await admitNewPeer(c)) ?? (await findBan(c, issued.subject))
  if (refusal !== undefined) {
    return refuseWith(c, refusal)
  }

  counters.passesIssued.add(NO_LABELS)

  const answer: s.TypeOf<typeof Pass> = { pass: issued.pass, expiresAt: issued.expiresAtMs }
  return c.json(answer)
}
