// The routes with which an owner publishes its prekeys, and a sender draws a bundle. Each of the
// owner's devices has its own prekeys, and the query names the device.

import * as v from 'valibot'
import { makeChallenge } from '../../protocol/core/admission/challenge.ts'
import { SCOPE } from '../../protocol/core/admission/limits.ts'
import { fromBase64url, toBase64url } from '../../protocol/core/base/formats/encoding.ts'
import { parsePeerId } from '../../protocol/core/identity/peer-id-codec.ts'
import { PREKEY_DRAW_COST } from '../../protocol/mail/cost.ts'
import type { PrekeyProblem } from '../../protocol/mail/crypto/drops.ts'
import {
  joinBundle,
  PUBLICATION_BYTES_MAX,
  verifyPublication,
} from '../../protocol/mail/crypto/prekey-publication.ts'
import {
  isValidPrekeyProof,
  mailResource,
  type ProofContext,
  senderSource,
} from '../../protocol/mail/crypto/put-proof.ts'
import type { PrekeyDraw, PrekeyDrawResult } from '../../protocol/mail/mailbox/owner-store.ts'
import { proofOfWorkAudience } from '../bootstrap/passes.ts'
import { addressTag } from '../core/client-address.ts'
import { admissionContext } from '../core/edge-keys.ts'
import type { EdgeContext, Routes } from '../core/feature.ts'
import { getPayer, paidWrite } from '../core/payments.ts'
import { type RequestRefusal, refuse, refuseWith } from '../core/refusal.ts'
import { type RouteContext, route } from '../core/route.ts'
import * as s from '../core/schema.ts'
import {
  findDeviceMailbox,
  findUserSource,
  getOwner,
  type MailboxStub,
  mailboxQuery,
  OWNER,
  receiptQuery,
  refuseUnknownDevice,
  SENDER,
} from './mailbox-objects.ts'

const DrawnPrekeys = s.titled('DrawnPrekeys', {
  bundle: v.nullable(s.base64url),
  challenge: s.base64url,
  difficulty: s.count,
  proofOfWorkNeeded: s.described(
    'Whether repeating the request with a proof of work may yield a one-time prekey',
    v.boolean(),
  ),
})

const path = { id: s.peerId }
const query = mailboxQuery
const drawQuery = {
  ...query,
  ...receiptQuery,
  challenge: s.described(
    'Return only a new challenge, without using up a prekey',
    v.optional(v.literal('only')),
  ),
  proofOfWork: s.described(
    '`<challenge>.<proofOfWork>` in base64url. The proof is computed over empty content',
    v.optional(v.pipe(v.string(), v.regex(/^[A-Za-z0-9_-]{43}[.][A-Za-z0-9_-]{86}$/))),
  ),
}
type DrawContext = RouteContext<{ path: typeof path; query: typeof drawQuery }>

export const prekeyRoutes: Routes = {
  'PUT /v1/mailboxes/:id/prekeys': route({
    summary: 'Publish prekeys',
    access: OWNER,
    path,
    query,
    body: s.bytes('A publication (protocol/mail/crypto/README.md)'),
    bytesMax: PUBLICATION_BYTES_MAX,
    responses: {
      200: s.json(
        'The prekeys have been published',
        s.titled('PublishedPrekeys', {
          oneTime: s.described('Total number of one-time prekeys left', s.count),
        }),
      ),
    },
    errors: {
      400: ['malformed'],
      403: ['wrong-key', 'wrong-signature'],
      404: ['no-such-mailbox'],
      410: ['expired'],
      415: ['unsupported-media-type'],
    },
    async handler(c) {
      const body = c.get('bodyBytes')
      const context = await admissionContext(c.env)

      const problem = await verifyPublication(context, body, parsePeerId(getOwner(c)), Date.now())
      if (problem !== undefined) {
        return refuseWith(c, PUBLICATION_ERRORS[problem])
      }

      const mailbox = await findDeviceMailbox(c)
      if (mailbox === undefined) {
        return refuseUnknownDevice(c)
      }

      return c.json({ oneTime: await mailbox.publishPrekeys(body, await getPayer(c)) })
    },
  }),
  'GET /v1/mailboxes/:id/prekeys': route({
    summary: 'Get prekeys for a first message, and a challenge for its proof of work',
    access: SENDER,
    // Sending a message starts with this request, so it has a higher priority than other reads.
    priority: 'normal',
    path,
    query: drawQuery,
    responses: {
      200: s.json(
        'A prekey bundle and a challenge. Each one-time prekey is returned only once',
        DrawnPrekeys,
      ),
    },
    errors: { 404: ['no-such-mailbox'] },
    /** Answers with a prekey bundle, and with the challenge for a new sender's proof of work. */
    async handler(c) {
      const mailbox = await findDeviceMailbox(c)
      if (mailbox === undefined) {
        return refuseUnknownDevice(c)
      }

      // A proof of work is bound to the mailbox's id, which is its owner's peer id.
      const { hash, ring } = await admissionContext(c.env)
      const audience = await proofOfWorkAudience(c)
      const proofContext = { hash, ring, audience, mailbox: parsePeerId(getOwner(c)) }

      c.set('isAutomatic', c.req.valid('query').receipt !== undefined)

      const wantsOnlyChallenge = c.req.valid('query').challenge === 'only'
      const drawn = wantsOnlyChallenge
        ? await drawNothing(mailbox)
        : await drawAndCharge(c, mailbox, proofContext)

      if (drawn === undefined) {
        const problem = 'this mailbox does not exist; its owner must open it first'
        return refuse(c, 404, 'no-such-mailbox', problem)
      }

      const { head, oneTime, proofOfWorkNeeded = false } = drawn
      return c.json({
        bundle: head === undefined ? null : toBase64url(joinBundle(head, oneTime)),
        ...(await createSenderChallenge(c, proofContext)),
        proofOfWorkNeeded,
      })
    },
  }),
}

const PUBLICATION_ERRORS: Readonly<Record<PrekeyProblem, RequestRefusal>> = {
  malformed: {
    status: 400,
    code: 'malformed',
    message: 'the body is not a valid publication of prekeys',
  },
  'wrong-owner': {
    status: 403,
    code: 'wrong-key',
    message: 'the publication belongs to another mailbox',
  },
  'too-early': {
    status: 410,
    code: 'expired',
    message: 'the publication is dated in the future; check the clock',
  },
  expired: {
    status: 410,
    code: 'expired',
    message: 'the publication has expired, or is valid for too long',
  },
  signature: {
    status: 403,
    code: 'wrong-signature',
    message: 'the publication is not signed by the owner of the mailbox',
  },
  root: {
    status: 403,
    code: 'wrong-signature',
    message: 'the one-time prekeys do not match the signed root',
  },
  path: {
    status: 403,
    code: 'wrong-signature',
    message: 'the Merkle path of a one-time prekey does not lead to the signed root',
  },
  'not-a-key': { status: 400, code: 'malformed', message: 'a prekey is not a valid key' },
}

/** The challenge gets harder under load. */
async function createSenderChallenge(c: EdgeContext, proofContext: ProofContext) {
  const { hash, ring, audience } = proofContext
  const { random, difficultyForLoad } = await admissionContext(c.env)
  const nowMs = Date.now()
  const difficulty = difficultyForLoad(nowMs)

  const resource = await mailResource(hash, audience, proofContext.mailbox)
  const terms = { scope: SCOPE.mail, resource }
  const challenge = await makeChallenge(hash, ring.current, terms, difficulty, nowMs, random)

  return { challenge: toBase64url(challenge), difficulty }
}

/** Resolves to a result without prekeys, or to undefined if the mailbox does not exist. */
async function drawNothing(mailbox: MailboxStub): Promise<PrekeyDrawResult | undefined> {
  return (await mailbox.acceptsMail()) ? {} : undefined
}

/** The sender's allowance is charged only if it gets a one-time prekey. */
function drawAndCharge(c: DrawContext, mailbox: MailboxStub, proofContext: ProofContext) {
  const draw = async () => mailbox.drawPrekeys(await readPrekeyDraw(c, proofContext))
  const usedOneTimePrekey = (result: PrekeyDrawResult | undefined) => result?.oneTime !== undefined

  return paidWrite(c, PREKEY_DRAW_COST, draw, usedOneTimePrekey)
}

/**
 * Reads a sender's request for a one-time prekey. An invalid proof of work is treated as if there
 * were none.
 */
async function readPrekeyDraw(c: DrawContext, proofContext: ProofContext): Promise<PrekeyDraw> {
  const userSource = await findUserSource(c)
  if (userSource !== undefined) {
    return { source: userSource, challenge: undefined, isLoggedIn: true }
  }

  const source = await senderSource(
    proofContext.hash,
    proofContext.mailbox,
    await addressTag(c.req.raw, c.env),
  )

  const parts = (c.req.valid('query').proofOfWork ?? '').split('.')
  const [challenge, proofOfWork] = parts.map((part) => fromBase64url(part))
  if (challenge === undefined || proofOfWork === undefined) {
    return { source, challenge: undefined }
  }

  const proof = { kind: 'proofOfWork', challenge, proofOfWork } as const
  const isValid = await isValidPrekeyProof(proofContext, proof, Date.now())
  const solvedChallenge = isValid ? toBase64url(challenge) : undefined

  return { source, challenge: solvedChallenge }
}
