// The hook for agreements.

import { useContext } from 'react'
import { loadCode } from '../../host/index.ts'
import type { Agreement, AgreementOptions, openAgreement } from '../agreement/index.ts'
import { ClientContext } from './provider.ts'
import { useFeatureHandle } from './use-handle.ts'
import { useLatest, useValue } from './values.ts'

/**
 * Opens the agreement of a room, or with a client that of the network, while the component is
 * mounted. It is undefined until its code has loaded, and a refusal shows in its `error`. The
 * component re-renders when its state or members change. Read its decisions with `useValue`.
 *
 * @example
 * const agreement = useAgreement<string>(room)
 * const owner = useValue(agreement, 'decision', (agreement) => agreement.get('owner')?.value)
 */
export function useAgreement<Value = unknown>(
  scope: Parameters<typeof openAgreement>[0] | undefined,
  options: AgreementOptions<Value> = {},
): Agreement<Value> | undefined {
  const waypost = useContext(ClientContext)
  const { approve } = options
  const latestApprove = useLatest(approve)

  const request = scope && {
    parent: scope,
    key: 'agreement',
    isExclusive: true, // Each component has its own say through `approve`.
    waypost,
    async open(signal: AbortSignal) {
      const code = await loadCode(() => import('../agreement/index.ts'))
      signal.throwIfAborted()

      const callLatest: typeof approve = (...args) =>
        (latestApprove.current ?? approve)?.(...args) ?? false
      return code.openAgreement(scope, { ...options, ...(approve && { approve: callLatest }) })
    },
  }

  const agreement = useFeatureHandle(request)
  useValue(agreement, 'decision', ({ members, canVote, isFragile }) => [
    members,
    canVote,
    isFragile,
  ])

  return agreement
}
