// Verifying a colleague. Once two people have compared their safety number, nothing new is shared
// with a changed key until the user approves it. This guards against someone who takes over the
// colleague's login, but not against our own server, which can derive everyone's keys.
import { useCallback, useEffect, useState } from 'react'
import type { WaypostError } from 'waypost'
import { useListener, useWaypost } from 'waypost/react'
import { acceptKey, findUser, type User, verifyUser } from 'waypost/users'
import { Problem, useAction } from './components.tsx'
import { person } from './team.ts'

export function useVerification(userId: string) {
  const waypost = useWaypost()
  const [user, setUser] = useState<User>()
  const [lookupError, setLookupError] = useState<WaypostError>()

  const refresh = useCallback(() => {
    findUser(waypost, userId).then(setUser, setLookupError)
  }, [waypost, userId])
  useEffect(refresh, [refresh])
  useListener(waypost, 'keychange', refresh)

  const [approve, { error }] = useAction((how: typeof verifyUser, safetyNumber: string) =>
    how(waypost, userId, safetyNumber).finally(refresh),
  )

  return { userId, user, lookupError, approve, error }
}

export function Verification(props: ReturnType<typeof useVerification>) {
  const { userId, user, lookupError, approve, error } = props
  if (user === undefined) {
    // The bar at the top already says when we are offline.
    return <Problem error={lookupError?.code === 'edge-unreachable' ? undefined : lookupError} />
  }

  const { name } = person(userId)
  const { verification, safetyNumber, verifiedSafetyNumber } = user
  const hasChanged = verification === 'changed'
  const summary = {
    unverified: `Verify ${name}`,
    verified: `${name} is verified on this device`,
    changed: `${name} has a new key. Approve it to continue your conversation.`,
  }

  return (
    <details className={`verification ${verification}`} open={hasChanged}>
      <summary>{summary[verification]}</summary>
      <div className="stack">
        <p>Ask {name}, in person or in a call, whether this number is the same on their screen.</p>
        <code>{safetyNumber}</code>
        {verification !== 'verified' && (
          <div className="row wrap">
            <button type="button" onClick={() => approve(verifyUser, safetyNumber)}>
              It is the same
            </button>
            {hasChanged && (
              <button type="button" onClick={() => approve(acceptKey, safetyNumber)}>
                Accept without comparing
              </button>
            )}
          </div>
        )}
        {verifiedSafetyNumber && (
          <>
            <p>If {name} still sees the old number, the new key belongs to someone else.</p>
            <code>{verifiedSafetyNumber}</code>
            <div className="row">
              <button type="button" onClick={() => approve(verifyUser, verifiedSafetyNumber)}>
                Keep the old key
              </button>
            </div>
          </>
        )}
        <Problem error={error} />
      </div>
    </details>
  )
}
