// Finds out whether the edge admits everyone, which decides the dashboard's first page.

import { requestJson } from './request.ts'

/** An edge is closed if it requires a `token` or asks a `hook`. */
export type Access = 'open' | 'token' | 'hook' | 'unknown'

export const isClosed = (access: Access): boolean => access === 'token' || access === 'hook'

/** Resolves to `unknown` if the edge does not answer. The header reports that failure. */
export async function fetchAccess(): Promise<Access> {
  const result = await requestJson<{ access: Access }>('v1/bootstrap')
  return 'value' in result ? result.value.access : 'unknown'
}
