// The routes that `waypost/server` calls, from within this Worker or over HTTPS.

import * as v from 'valibot'
import { SERVER_USER_ID } from '../../../protocol/core/access/server-user.ts'
import { roomObjectName } from '../../../protocol/core/base/names.ts'
import { SIZES } from '../../../protocol/core/crypto/suite.ts'
import { inOwnRegion } from '../../../protocol/core/edge/regions.ts'
import { peerIdText } from '../../../protocol/core/identity/peer-id.ts'
import { ATTACHMENT_ID_BYTES } from '../../../protocol/features/attachments/limits.ts'
import {
  type AttachmentEntry,
  getAttachment,
  getAttachmentIndex,
  INDEX_PARTS,
  indexPartOf,
} from '../../../protocol/features/attachments/service.ts'
import { BACKEND_SETTINGS } from '../../../protocol/features/server/backend-host.ts'
import { JOB_BYTES_MAX, USERS_PER_JOB_MAX } from '../../../protocol/features/server/jobs.ts'
import { KEYS_LENGTH } from '../../../protocol/features/users/published-keys.ts'
import type { EdgeFeature, Route, Routes } from '../../core/feature.ts'
import { type Json, route } from '../../core/route.ts'
import * as s from '../../core/schema.ts'
import { eraseDocumentAttachment } from '../documents/index.ts'
import { enrolWithoutDevice, isEnrolled, isErased } from '../users/index.ts'
import { forwardJob } from './jobs.ts'
import { loginRoutes } from './logins.ts'
import { roomKeyHooks, roomKeyRoute } from './room-keys.ts'

const query = { network: s.network }
const userId = v.pipe(v.string(), v.maxLength(512))

// ---- users who have never logged in -------------------------------------------------------------

const Users = s.strictObject({ userIds: v.pipe(v.array(userId), v.maxLength(USERS_PER_JOB_MAX)) })
const NewUser = s.strictObject({
  userId,
  id: s.peerId,
  keys: v.pipe(v.string(), v.maxLength(KEYS_LENGTH)),
})

const userRoutes: Routes = {
  'POST /v1/server/users/unknown': route({
    summary: 'Find out which of these users are not in the directory',
    access: 'server',
    query,
    body: s.json('The users', Users),
    bytesMax: USERS_PER_JOB_MAX * 1_024,
    responses: { 200: s.json('The ids of the unknown users', v.array(userId)) },
    async handler(c) {
      const { userIds } = c.req.valid('json')
      const areEnrolled = await Promise.all(userIds.map((id) => isEnrolled(c, id)))
      return c.json(userIds.filter((_, index) => !areEnrolled[index]))
    },
  }),
  'POST /v1/server/users': route({
    summary: 'Enrol a user who has no device yet, unless the user is known already',
    access: 'server',
    query,
    body: s.json("The user's identity, and its signed public keys", NewUser),
    bytesMax: 2 * KEYS_LENGTH,
    responses: {
      200: s.json(
        'The user is in the directory, unless erased',
        v.object({ isErased: v.boolean() }),
      ),
    },
    async handler(c) {
      // Only a new login brings an erased user back, and not a message that is addressed to them.
      const user = c.req.valid('json')
      if (await isErased(c, user.userId)) {
        return c.json({ isErased: true })
      }

      await enrolWithoutDevice(c, user)
      return c.json({ isErased: false })
    },
  }),
}

// ---- attachments --------------------------------------------------------------------------------

const optionalUserId = v.optional(userId)
const room = v.optional(s.roomName)
const cursor = v.optional(v.pipe(v.string(), v.maxLength(1_024)))
const address = {
  id: s.base64urlBytes(ATTACHMENT_ID_BYTES),
  document: v.optional(s.base64urlBytes(SIZES.hash)),
  room,
}

const Address = s.strictObject(address)
const Search = s.strictObject({ room, userId: optionalUserId, after: cursor })
const Page = v.object({
  attachments: v.array(
    v.object({ ...address, userId: optionalUserId, size: s.count, uploadedAtMs: s.ms }),
  ),
  next: cursor,
})

const serverAttachmentRoutes: Routes = {
  'POST /v1/server/attachments': route({
    summary: 'List the attachments of a network',
    access: 'server',
    query,
    body: s.json('The filter, and the `next` of the previous page', Search),
    bytesMax: 8_192,
    responses: { 200: s.json('One page, which may be empty even if more follow', Page) },
    /** Reads the parts of the index in turn, until one has more than a page. */
    async handler(c) {
      const { after, ...filter } = c.req.valid('json')
      const firstPart = after === undefined ? 0 : indexPartOf(after)
      const attachments: AttachmentEntry[] = []

      for (let part = firstPart; part < INDEX_PARTS; part++) {
        const index = getAttachmentIndex(c.env, c.get('network'), part)
        const page = await index.list(part === firstPart ? { ...filter, after } : filter)
        attachments.push(...page.attachments)

        if (page.next !== undefined) {
          return c.json({ attachments, next: page.next })
        }
      }

      return c.json({ attachments })
    },
  }),
  'POST /v1/server/attachments/delete': route({
    summary: 'Erase an attachment',
    access: 'server',
    query,
    body: s.json('The attachment', Address),
    responses: { 200: s.json('The attachment is gone', v.object({})) },
    async handler(c) {
      const { id, document, room } = c.req.valid('json')

      // A document lists its attachments, so one of those is erased through the document's object.
      if (document === undefined) {
        await getAttachment(c.env, c.get('network'), id).delete()
      } else {
        await eraseDocumentAttachment(c, { id, document, room })
      }

      return c.json({})
    },
  }),
}

// ---- who is in a room ---------------------------------------------------------------------------

const OnlineBody = s.strictObject({ room: s.roomName })
const OnlineUser = v.object({
  id: s.peerId,
  userId: v.optional(v.string()),
  claims: v.optional(v.record(v.string(), v.unknown())),
})
type OnlineUser = Json<typeof OnlineUser>

const onlineRoute: Route = route({
  summary: 'List the users who are connected to a room',
  access: 'server',
  query,
  body: s.json('The room', OnlineBody),
  responses: { 200: s.json('Each user once, in the order of joining', v.array(OnlineUser)) },
  async handler(c) {
    const { room } = c.req.valid('json')
    const name = roomObjectName(c.get('network'), room)
    const members = await c.env.ROOMS.getByName(name, inOwnRegion(c.env)).listConnected()

    // A user with several tabs or devices is listed once, in the position of the first and with the
    // peer id of the last. Guests have no user id, so we tell them apart by their peer ids.
    const users = new Map<string, OnlineUser>()
    for (const { peer, user: userJson } of members) {
      // The JSON has the `userId` and the `claims` of the member's token.
      const online: OnlineUser = { id: peerIdText(peer), ...JSON.parse(userJson) }
      const key = online.userId === undefined ? `peer ${online.id}` : `user ${online.userId}`

      if (online.userId !== SERVER_USER_ID) {
        users.set(key, online)
      }
    }

    return c.json([...users.values()])
  },
})

// ---- the feature --------------------------------------------------------------------------------

const routes: Routes = {
  ...loginRoutes,
  ...userRoutes,
  ...serverAttachmentRoutes,
  'POST /v1/rooms/:room/document': roomKeyRoute,
  'POST /v1/server/online': onlineRoute,
  'POST /v1/server/jobs': route({
    summary: "Have the backend's client do a job, such as sending a message",
    access: 'server',
    query,
    body: s.bytes('The job, in CBOR'),
    bytesMax: JOB_BYTES_MAX,
    responses: { 200: s.bytes("The job's result or error, in CBOR") },
    async handler(c) {
      const outcome = await forwardJob(c, c.get('bodyBytes'))
      return c.body(outcome as Uint8Array<ArrayBuffer>, 200, { 'Content-Type': s.OCTETS })
    },
  }),
}

export const server: EdgeFeature = {
  name: 'server',
  routes,
  objects: { BACKENDS: 'BackendMember' },
  settings: BACKEND_SETTINGS,
  ...roomKeyHooks,
}
