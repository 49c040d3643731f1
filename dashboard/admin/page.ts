// The Administration page: the token form, a network's blacklist, and the audit log of the whole
// deployment.

import type { AuditEntry } from '../../protocol/core/edge/audit.ts'
import { announce, button, make, onSubmit, panel, setText, VERBATIM } from '../dom.ts'
import { adminToken, HAS_OWN_ORIGIN } from '../edge/admin-token.ts'
import { type Result, requestJson } from '../edge/request.ts'
import { count, dateTime, UNKNOWN } from '../format.ts'
import { NetworkForm } from '../network-form.ts'
import type { Page } from '../router.ts'
import { Table } from '../table.ts'
import { sanitize } from '../untrusted-text.ts'
import { BlacklistPanel } from './blacklist/panel.ts'
import type { Listing } from './blacklist/requests.ts'

// ---- the form for signing in and out with the admin token

const NOTE = 'Use the deployment’s ADMIN_TOKEN secret. It is sent only to this edge.'
const SHARED_ORIGIN =
  'This page shares its origin with your site, so it forgets the token when you reload it. If the site loads scripts that you do not control, ' +
  'open the dashboard on another hostname of this Worker.'

class TokenForm {
  readonly element: HTMLElement
  readonly #input = make('input', {
    id: 'admin-token',
    type: 'password',
    ...VERBATIM,
    'aria-describedby': 'token-note token-problem',
  })
  readonly #remember = make('input', { type: 'checkbox', id: 'admin-keep' })
  readonly #form = make('form', { class: 'token-form' })
  readonly #status = make('p', { id: 'token-in-use', tabindex: '-1' })
  readonly #signedIn = make(
    'div',
    { class: 'token-used' },
    this.#status,
    button('Sign out', () => this.#signOut()),
  )
  readonly #problem = make('p', { class: 'problem', id: 'token-problem', role: 'alert' })

  constructor() {
    const submit = make('button', { type: 'submit', class: 'primary' }, 'Sign in')
    const label = make('label', { for: 'admin-token' }, 'Admin token')
    onSubmit(this.#form, () => this.#signIn()).append(
      make(
        'div',
        { class: 'field' },
        label,
        make('span', { class: 'joined-input' }, this.#input, submit),
      ),
      HAS_OWN_ORIGIN
        ? make(
            'label',
            { class: 'check' },
            this.#remember,
            'Stay signed in until this tab is closed',
          )
        : make('p', { class: 'empty' }, SHARED_ORIGIN),
    )
    const note = make('p', { class: 'empty', id: 'token-note' }, NOTE)
    this.element = panel(
      { id: 'token', title: 'Authentication' },
      note,
      this.#form,
      this.#problem,
      this.#signedIn,
    )
    adminToken.onChange(() => this.#refresh())
    this.#refresh()
  }

  /** Clears the token, and shows why it was rejected. */
  reject(message: string): void {
    adminToken.set(undefined)
    setText(this.#problem, message)
    this.#input.focus()
  }

  #refresh(): void {
    this.#form.hidden = adminToken.value !== undefined
    this.#signedIn.hidden = adminToken.value === undefined
    setText(this.#problem, '')
    setText(
      this.#status,
      `Signed in until ${adminToken.isStored ? 'this tab is closed' : 'this page is reloaded'}.`,
    )
  }

  #signIn(): void {
    const token = this.#input.value.trim()
    // `fetch` would throw on other characters in a header.
    if (!/^[\x20-\x7e]+$/.test(token)) return this.reject('A token consists of ASCII characters.')
    this.#input.value = ''
    adminToken.set(token, this.#remember.checked)
    this.#status.focus()
  }

  #signOut(): void {
    adminToken.set(undefined)
    this.#input.focus()
    announce('Signed out')
  }
}

/** Takes the place of the token form on an edge that has no admin token. */
function closedPanel(): HTMLElement {
  const code = (text: string) => make('code', {}, text)
  const steps = make(
    'ol',
    { class: 'admin-steps' },
    make(
      'li',
      {},
      'Create a token of at least 32 characters, and save it: ',
      code('openssl rand -base64 32'),
    ),
    make(
      'li',
      {},
      'Give it to your Worker: ',
      code('npx wrangler secret put ADMIN_TOKEN --name YOUR_WORKER'),
    ),
    make('li', {}, 'Reload this page, and sign in with the token.'),
  )

  return panel(
    { id: 'admin-closed', title: 'Administration is closed' },
    make('p', {}, 'This edge has no admin token, so nobody can sign in. To open administration:'),
    steps,
  )
}

const AUDIT_ROWS_MAX = 100
const CELL_CHARS_MAX = 800

export function open(container: HTMLElement): Page {
  const networkForm = new NetworkForm('admin')
  const tokenForm = new TokenForm()
  const hint = make(
    'p',
    { class: 'empty' },
    'Sign in to manage the blacklist and read the audit log.',
  )
  const audit = auditPanel()
  const blacklist = new BlacklistPanel({
    changed: load,
    unauthorized: ({ message }) => tokenForm.reject(message),
  })
  const panels = make(
    'div',
    { class: 'admin-panels' },
    blacklist.element,
    audit.element,
    make('p', {}, button('Refresh', load)),
  )
  const head = make(
    'div',
    { class: 'page-head' },
    make('h2', {}, 'Administration'),
    networkForm.element,
  )
  container.append(head, tokenForm.element, hint, panels)
  adminToken.onChange(load)
  let network: string | undefined
  let loading = new AbortController()

  // If this request fails, the form stays, and signing in reports the cause.
  void requestJson<{ admin?: true }>('v1/bootstrap').then((result) => {
    if ('value' in result && !result.value.admin) {
      networkForm.element.remove()
      container.replaceChildren(head, closedPanel())
    }
  })

  async function load(): Promise<void> {
    loading.abort()
    loading = new AbortController()
    const { signal } = loading
    hint.hidden = adminToken.value !== undefined
    panels.hidden = network === undefined || !hint.hidden
    if (network === undefined || panels.hidden) return
    const [listings, log] = await Promise.all([
      requestJson<{ entries: Listing[] }>('network/blacklist', { network, signal }),
      requestJson<{ entries: AuditEntry[] }>('network/audit', { signal }),
    ])
    if (signal.aborted) return
    if ('failure' in listings && listings.failure.code.startsWith('admin-'))
      return tokenForm.reject(listings.failure.message)
    blacklist.show(network, listings)
    audit.show(log)
  }

  return {
    show(rest) {
      network = networkForm.show(rest)
      void load()
    },
    hide: () => loading.abort(),
  }
}

function auditPanel() {
  const status = make('p', { class: 'empty', role: 'status' }, 'Loading…')
  const table = new Table(
    'Audit entries',
    ['Time', 'Request', 'Status', 'IP address', 'Details'],
    'audit-rows',
  )
  const show = (result: Result<{ entries: AuditEntry[] }>) => {
    if ('failure' in result)
      return setText(status, `Could not load the audit log. ${result.failure.message}`)
    const { entries } = result.value
    const isCut = entries.length > AUDIT_ROWS_MAX
    setText(
      status,
      isCut ? `The newest ${AUDIT_ROWS_MAX} of ${count(entries.length)} entries.` : 'Newest first.',
    )
    table.show(entries.slice(0, AUDIT_ROWS_MAX).map(auditRow))
  }
  return { element: panel({ id: 'audit', title: 'Audit log' }, status, table.element), show }
}

function auditRow({ atMs, action, details, address, status }: AuditEntry) {
  const parameters = Object.entries(details).map(([name, value]) => `${name}: ${value}`)
  const cells = [action, `${status ?? ''}`, address ?? '', parameters.join(', ')]
  return [
    dateTime(atMs),
    ...cells.map((text) => make('bdi', {}, sanitize(text, CELL_CHARS_MAX) || UNKNOWN)),
  ]
}
