// The form for entering and forgetting the admin token.

import { announce, make, setText } from '../dom.ts'
import { adminToken, HAS_OWN_ORIGIN } from '../edge/admin-token.ts'

const SHARED_ORIGIN =
  'This page shares its origin with your site, so it forgets the token when you reload it. If the site loads scripts that you do not control, ' +
  'open the dashboard on another hostname of this Worker.'

export class TokenForm {
  readonly element: HTMLElement
  readonly #input = make('input', {
    id: 'admin-token',
    type: 'password',
    autocomplete: 'off',
    autocapitalize: 'none',
    'aria-describedby': 'token-note token-problem',
  })
  readonly #keep = make('input', { type: 'checkbox', id: 'admin-keep' })
  readonly #form: HTMLFormElement
  readonly #inUse = make('p', { id: 'token-in-use', tabindex: '-1' })
  readonly #forget = make('button', { type: 'button' }, 'Forget the token')
  readonly #problem = make('p', { class: 'problem', id: 'token-problem', role: 'alert' })

  constructor() {
    this.#form = make(
      'form',
      { class: 'token-form' },
      make(
        'div',
        { class: 'field' },
        make('label', { for: 'admin-token' }, 'Admin token'),
        make(
          'span',
          { class: 'joined-input' },
          this.#input,
          make('button', { type: 'submit', class: 'primary' }, 'Sign in'),
        ),
      ),
      HAS_OWN_ORIGIN
        ? make(
            'label',
            { class: 'check' },
            this.#keep,
            make(
              'span',
              {},
              'Keep it in this tab ',
              make('small', {}, 'until the tab is closed; otherwise until it is reloaded'),
            ),
          )
        : make('p', { class: 'empty' }, SHARED_ORIGIN),
    )
    this.#form.addEventListener('submit', (event) => {
      event.preventDefault()
      this.#use()
    })
    this.#forget.addEventListener('click', () => {
      adminToken.forget()
      this.#input.focus()
      announce('The token has been cleared')
    })
    this.element = make(
      'section',
      { class: 'panel', 'aria-labelledby': 'token-title' },
      make('h2', { id: 'token-title' }, 'Authentication'),
      make(
        'p',
        { class: 'empty', id: 'token-note' },
        'The deployment’s secret ADMIN_TOKEN. The page sends it only to this edge.',
      ),
      this.#form,
      this.#problem,
      make('div', { class: 'token-used' }, this.#inUse, this.#forget),
    )
    this.refresh()
  }

  refresh(): void {
    const has = adminToken.value !== undefined
    this.#form.hidden = has
    this.#inUse.hidden = !has
    this.#forget.hidden = !has
    setText(this.#problem, '')
    const kept = adminToken.isKept
      ? 'kept in this tab until it is closed'
      : 'kept until this page is reloaded'
    setText(this.#inUse, `A token is in use, ${kept}.`)
  }

  /** Shows the problem beside the field. */
  refuse(words: string): void {
    adminToken.forget()
    setText(this.#problem, words)
    this.#input.focus()
  }

  #use(): void {
    const token = this.#input.value.trim()
    if (!/^[\x21-\x7e]+$/.test(token)) {
      setText(this.#problem, 'A token has only letters, digits, - and _.')
      return this.#input.focus()
    }
    this.#input.value = ''
    adminToken.use(token, this.#keep.checked)
    this.#inUse.focus()
  }
}
