// The Administration page: the token form, a network's blacklist, and the audit log of the whole
// deployment.

import { useLayoutEffect, useState } from 'hono/jsx/dom'
import { adminToken, setAdminToken } from '../edge/admin-token.ts'
import { isUnauthorized } from '../edge/request.ts'
import { useResource } from '../edge/resource.ts'
import type { PageProps } from '../router.ts'
import { NetworkForm, parseNetwork } from '../ui/network-form.tsx'
import { Panel } from '../ui/panel.tsx'
import { useStore } from '../ui/store.ts'
import { type AuditLog, AuditPanel } from './audit-panel.tsx'
import { type Blacklist, BlacklistPanel } from './blacklist/panel.tsx'
import { TokenPanel } from './token-panel.tsx'

/** The subpath names the network, as in `#admin/shop`. */
export function Page({ subpath, isVisible }: PageProps) {
  const network = parseNetwork(subpath)
  const isSignedIn = useStore(adminToken) !== undefined
  const [problem, setProblem] = useState('')

  // If this request fails, the form stays, and signing in reports the cause.
  const bootstrap = useResource<{ admin?: true }>('v1/bootstrap', {
    isActive: isVisible && !isSignedIn,
  })
  const hasNoAdminToken = bootstrap.value !== undefined && !bootstrap.value.admin

  return (
    <div class="page">
      <div class="page-head">
        <h2>Administration</h2>
        {!hasNoAdminToken && <NetworkForm page="admin" subpath={subpath} />}
      </div>
      {hasNoAdminToken ? (
        <NoAdminTokenPanel />
      ) : (
        <TokenPanel isSignedIn={isSignedIn} problem={problem} onProblem={setProblem} />
      )}
      {isSignedIn && network && (
        <AdminPanels key={network} network={network} isActive={isVisible} onRejected={setProblem} />
      )}
    </div>
  )
}

interface AdminPanelsProps {
  readonly network: string
  readonly isActive: boolean
  /** Called when the edge has rejected the admin token. */
  onRejected(reason: string): void
}

function AdminPanels({ network, isActive, onRejected }: AdminPanelsProps) {
  const blacklist = useResource<Blacklist>('network/blacklist', { network, isActive })
  const log = useResource<AuditLog>('network/audit', { isActive })
  const { failure } = blacklist

  // Signing in sends no request of its own, so this is where we learn that the token is wrong.
  useLayoutEffect(() => {
    if (failure && isUnauthorized(failure)) {
      setAdminToken(undefined)
      onRejected(failure.message)
    }
  }, [failure, onRejected])

  function reload() {
    blacklist.reload()
    log.reload()
  }

  return (
    <div class="page">
      <BlacklistPanel network={network} blacklist={blacklist} onChanged={reload} />
      <AuditPanel log={log} />
      <p>
        <button type="button" onClick={reload}>
          Refresh
        </button>
      </p>
    </div>
  )
}

function NoAdminTokenPanel() {
  return (
    <Panel id="admin-closed" title="Administration is closed">
      <p>This edge has no admin token, so nobody can sign in. To open administration:</p>
      <ol class="admin-steps">
        <li>
          Create a token of at least 32 characters, and save it:<code>openssl rand -base64 32</code>
        </li>
        <li>
          Give it to your Worker:<code>npx wrangler secret put ADMIN_TOKEN --name YOUR_WORKER</code>
        </li>
        <li>Reload this page, and sign in with the token.</li>
      </ol>
    </Panel>
  )
}
