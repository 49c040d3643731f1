// The Administration page: the token form, a network's blacklist, and the audit log of the whole
// deployment.

import { useLayoutEffect, useRef, useState } from 'hono/jsx/dom'
import type { AuditEntry } from '../../protocol/core/edge/audit.ts'
import {
  adminToken,
  HAS_OWN_ORIGIN,
  isUnauthorized,
  setAdminToken,
  storedAdminToken,
} from '../edge/request.ts'
import { type EdgeResource, useResource } from '../edge/resource.ts'
import { count, dateTime, UNKNOWN } from '../format.ts'
import type { PageProps } from '../router.ts'
import { announce } from '../ui/announce.ts'
import {
  Field,
  handleSubmit,
  NetworkForm,
  Problem,
  parseNetwork,
  readField,
  VERBATIM,
} from '../ui/form.tsx'
import { type Column, Note, Panel, Table } from '../ui/panel.tsx'
import { useStore } from '../ui/store.ts'
import { sanitize } from '../untrusted-text.ts'
import { type Blacklist, BlacklistPanel } from './blacklist/panel.tsx'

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

// ---- signing in and out with the admin token ----------------------------------------------------

/** `fetch` would throw on other characters in a header. */
const PRINTABLE_ASCII = /^[\x20-\x7e]+$/

interface SignInProps {
  /** Why the last token was rejected, or empty if it was not. */
  readonly problem: string
  onProblem(problem: string): void
}

function TokenPanel({ isSignedIn, ...signIn }: SignInProps & { isSignedIn: boolean }) {
  const wasSignedIn = useRef(isSignedIn)

  // Signing in or out removes the control that had the focus.
  useLayoutEffect(() => {
    if (wasSignedIn.current !== isSignedIn) {
      wasSignedIn.current = isSignedIn
      document.getElementById(isSignedIn ? 'token-in-use' : 'admin-token')?.focus()
    }
  }, [isSignedIn])

  return (
    <Panel id="token" title="Authentication">
      {isSignedIn ? <SignedIn /> : <SignIn {...signIn} />}
    </Panel>
  )
}

function SignIn({ problem, onProblem }: SignInProps) {
  function signIn(form: HTMLFormElement) {
    const token = readField(form, 'token')
    if (!PRINTABLE_ASCII.test(token)) {
      onProblem('A token consists of ASCII characters.')
      return
    }

    const isBoxChecked = readField(form, 'remember') !== ''
    onProblem('')
    setAdminToken(token, { remember: isBoxChecked })
  }

  return (
    <div>
      <p class="empty" id="token-note">
        Sign in to manage the blacklist and read the audit log. Use the deployment’s ADMIN_TOKEN
        secret. It is sent only to this edge.
      </p>
      <form class="token-form" method="post" onSubmit={handleSubmit(signIn)}>
        <Field for="admin-token" label="Admin token">
          <span class="joined-input">
            <input
              id="admin-token"
              name="token"
              type="password"
              aria-describedby="token-note token-problem"
              {...VERBATIM}
            />
            <button type="submit" class="primary">
              Sign in
            </button>
          </span>
        </Field>
        {HAS_OWN_ORIGIN ? (
          <label class="check">
            <input id="admin-keep" name="remember" type="checkbox" />
            Stay signed in until this tab is closed
          </label>
        ) : (
          <p class="empty">
            This page shares its origin with your site, so it forgets the token when you reload it.
            If the site loads scripts that you do not control, open the dashboard on another
            hostname of this Worker.
          </p>
        )}
      </form>
      <Problem id="token-problem">{problem}</Problem>
    </div>
  )
}

function SignedIn() {
  function signOut() {
    setAdminToken(undefined)
    announce('Signed out')
  }

  return (
    <div class="token-used">
      <p id="token-in-use" tabindex={-1}>
        Signed in until {storedAdminToken() ? 'this tab is closed' : 'this page is reloaded'}.
      </p>
      <button type="button" onClick={signOut}>
        Sign out
      </button>
    </div>
  )
}

// ---- the audit log ------------------------------------------------------------------------------

const ROWS_MAX = 100
const CELL_CHARS_MAX = 800

export interface AuditLog {
  readonly entries: readonly AuditEntry[]
}

const COLUMNS: readonly Column<AuditEntry>[] = [
  { heading: 'Time', cell: ({ atMs }) => dateTime(atMs) },
  { heading: 'Request', cell: ({ action }) => <Untrusted text={action} /> },
  { heading: 'Status', cell: ({ status }) => status ?? UNKNOWN },
  { heading: 'IP address', cell: ({ address }) => <Untrusted text={address ?? ''} /> },
  { heading: 'Details', cell: (entry) => <Untrusted text={listDetails(entry)} /> },
]

function AuditPanel({ log }: { log: EdgeResource<AuditLog> }) {
  const { value } = log

  return (
    <Panel id="audit" title="Audit log">
      <Note>{describeLog(log)}</Note>
      {value && (
        <Table
          label="Audit entries"
          bodyId="audit-rows"
          columns={COLUMNS}
          rows={value.entries.slice(0, ROWS_MAX)}
        />
      )}
    </Panel>
  )
}

function describeLog({ value, failure }: EdgeResource<AuditLog>): string | undefined {
  if (failure) {
    return `Could not load the audit log. ${failure.message}`
  }

  if (value === undefined) {
    return undefined
  }

  const total = value.entries.length
  return total > ROWS_MAX ? `The newest ${ROWS_MAX} of ${count(total)} entries.` : 'Newest first.'
}

function Untrusted({ text }: { text: string }) {
  return <bdi>{sanitize(text, CELL_CHARS_MAX) || UNKNOWN}</bdi>
}

function listDetails({ details }: AuditEntry): string {
  return Object.entries(details)
    .map(([name, value]) => `${name}: ${value}`)
    .join(', ')
}
