// Requests that add a peer to the blacklist or remove it. Each announces its success to screen
// readers, and resolves to the failure if there is one.

import { type RequestFailure, type Result, requestJson } from '../../edge/request.ts'
import { shortId } from '../../format.ts'
import { announce } from '../../ui/announce.ts'

// Other parts of the dashboard may not import the feature's protocol, so they get this type here.
export type { Ban } from '../../../protocol/admin/blacklist/machine.ts'

interface BanRequest {
  readonly network: string
  readonly id: string
  readonly forMs: number | 'permanent'
  readonly reason?: string
  readonly note?: string
}

export async function banPeer({
  network,
  id,
  forMs,
  reason = 'admin',
  note,
}: BanRequest): Promise<RequestFailure | undefined> {
  const body = {
    network,
    id,
    reason,
    untilMs: forMs === 'permanent' ? undefined : Date.now() + forMs,
    note: note || undefined,
  }

  const result = await requestJson('network/blacklist', { method: 'POST', body })
  return announceOrFail(result, `Added ${shortId(id)} to the blacklist`)
}

export async function unbanPeer(network: string, id: string): Promise<RequestFailure | undefined> {
  const path = `network/blacklist/${encodeURIComponent(id)}`
  const result = await requestJson(path, { method: 'DELETE', network })
  return announceOrFail(result, `Removed ${shortId(id)} from the blacklist`)
}

function announceOrFail(result: Result<unknown>, success: string): RequestFailure | undefined {
  if ('failure' in result) {
    return result.failure
  }

  announce(success)
  return undefined
}
