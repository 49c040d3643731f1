// Validates the options of `startPeer` (peer.ts), and picks out those that it passes to
// `createClient`.

import { isReservedName, isRoomName } from '../../../protocol/core/base/names.ts'
import { isPeerId } from '../../../protocol/core/identity/peer-id.ts'
import { LAYERS } from '../../../protocol/private/directory.ts'
import { checkChoice } from '../../core/index.ts'
import type { KeepRequest, PeerOptions } from './api.ts'
import { parseKeepRequest } from './keep-request.ts'

/** A client refuses options that it does not know, so we take out the peer's duties and limits. */
export function withoutPeerOptions(options: PeerOptions) {
  const { rooms, topics, documents, content, hop, relay, ...withoutDuties } = options
  const { uploadKbps, downloadKbps, diskMb, password, admins, log, ...forConnect } = withoutDuties

  return forConnect
}

export function checkPeerOptions(options: PeerOptions): void {
  for (const name of ['rooms', 'topics', 'documents', 'content', 'admins'] as const) {
    if (!Array.isArray(options[name] ?? [])) {
      throw new TypeError(`startPeer: ${name} must be a list`)
    }
  }

  const { rooms = [], topics = [], documents = [], content = [], admins = [] } = options
  for (const name of [...rooms, ...topics]) {
    if (typeof name !== 'string' || !isRoomName(name) || isReservedName(name)) {
      throw new RangeError(`startPeer: ${JSON.stringify(name)} is not a valid room or topic name`)
    }
  }

  // `hop` is either a switch or the name of a layer.
  const hop = options.hop ?? false
  if (typeof hop !== 'boolean') {
    checkChoice('startPeer: the layer of a hop', options.hop, LAYERS)
  }

  for (const id of admins) {
    if (!isPeerId(id)) {
      throw new RangeError(
        `startPeer: the admin ${JSON.stringify(id)} is not a peer id; use waypost.id`,
      )
    }
  }

  for (const document of documents) {
    checkKeepRequest({ document })
  }

  for (const cid of content) {
    checkKeepRequest({ content: cid })
  }

  for (const name of ['uploadKbps', 'downloadKbps', 'diskMb'] as const) {
    const value = options[name]
    if (value === undefined || value === null) {
      continue
    }

    if (!Number.isFinite(value) || value <= 0) {
      throw new RangeError(`startPeer: ${name} must be a number above 0`)
    }
  }
}

/** Throws a TypeError if a document's URL or a CID is invalid. */
function checkKeepRequest(request: KeepRequest): void {
  try {
    parseKeepRequest(request)
  } catch (cause) {
    throw new TypeError(`startPeer: ${(cause as Error).message}`, { cause })
  }
}
