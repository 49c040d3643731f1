// Limits how many documents one address starts on an open edge, in this isolate. Stored documents always open.

import { accessMode } from '../access/authorization.ts'
import type { EdgeContext } from '../feature.ts'
import { Allowance } from '../turn/rate-limit.ts'
import { limitedAddress } from './client-address.ts'

const DOCUMENTS_PER_HOUR = 100
const ADDRESSES_MAX = 10_000
const allowance = new Allowance(ADDRESSES_MAX, {
  perSecond: DOCUMENTS_PER_HOUR / 3_600,
  burst: DOCUMENTS_PER_HOUR,
})

export interface DocumentStub {
  /** Resolves to true if the document has no content and no socket. */
  isNew(): Promise<boolean>
}

/** Resolves to 0 if the caller may open the document. */
export async function newDocumentWaitMs(c: EdgeContext, stub: DocumentStub): Promise<number> {
  const address = limitedAddress(c.req.raw, c.env)
  if (address === undefined || accessMode(c) !== 'open' || !(await stub.isNew())) return 0
  return allowance.take(address, Date.now())
}
