// The form for signing in and out with the admin token.

import { announce, button, make, onSubmit, panel, setText, VERBATIM } from '../dom.ts'
import { adminToken, HAS_OWN_ORIGIN } from '../edge/admin-token.ts'

const NOTE = 'Use the deployment’s ADMIN_TOKEN secret. It is sent only to this edge.'
const SHARED_ORIGIN =
  'This page shares its origin with your site, so it forgets the token when you reload it. If the site loads scripts that you do not control, ' +
  'open the dashboard on another hostname of this Worker.'

export class TokenForm {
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
      make('div', { class: 'field' }, label, make('span', { class: 'joined-input' }, this.#input, submit)),
      HAS_OWN_ORIGIN
        ? make('label', { class: 'check' }, this.#remember, 'Stay signed in until this tab is closed')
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
    if (!/^[\x21-\x7e]+$/.test(token))
      return this.reject('A token consists of ASCII characters without spaces.')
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
