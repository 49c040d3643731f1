// The panel for signing in and out with the admin token.

import { useLayoutEffect, useRef } from 'hono/jsx/dom'
import { HAS_OWN_ORIGIN, setAdminToken, storedAdminToken } from '../edge/admin-token.ts'
import { announce } from '../ui/announce.ts'
import { Field, handleSubmit, Problem, readField, VERBATIM } from '../ui/form.tsx'
import { Panel } from '../ui/panel.tsx'

/** `fetch` would throw on other characters in a header. */
const PRINTABLE_ASCII = /^[\x20-\x7e]+$/

interface SignInProps {
  /** Why the last token was rejected, or empty if it was not. */
  readonly problem: string
  onProblem(problem: string): void
}

export function TokenPanel({ isSignedIn, ...signIn }: SignInProps & { isSignedIn: boolean }) {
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
