// The form in which the status page asks for an admin token or an API key.
import { elementById, setText } from './dom.js'

const key = 'carillon-token'

/** Returns the admin token that the user entered in this tab, or '' if there is none or the browser forbids storage. */
export const readStoredToken = (): string => {
  try {
    return sessionStorage.getItem(key) ?? ''
  } catch {
    return ''
  }
}

/** Stores the token for this browser tab. An empty token is removed. */
const save = (token: string): void => {
  try {
    if (token === '') sessionStorage.removeItem(key)
    else sessionStorage.setItem(key, token)
  } catch {
    // The browser forbids storage, so the token is kept only until the page is closed.
  }
}

export class TokenBox {
  #token = readStoredToken()
  #shownReason: string | undefined
  readonly #form = elementById<HTMLFormElement>('token-form')
  readonly #field = elementById<HTMLInputElement>('token')
  readonly #button = elementById<HTMLButtonElement>('token-button')

  constructor(changed: () => void) {
    this.#button.addEventListener('click', () => this.#open(this.#form.hidden !== false))
    this.#form.addEventListener('submit', (event) => {
      event.preventDefault()
      const token = this.#field.value.trim()
      // The browser would refuse to send such a header, which looks like a network failure.
      if (/[^!-~]/.test(token))
        setText(elementById('token-news'), 'A token has only ASCII characters, and no spaces. Copy all of it again.')
      else this.#submit(token, changed)
    })
    elementById('forget').addEventListener('click', () => this.#submit('', changed))
    this.#updateButtons()
  }

  get value(): string {
    return this.#token
  }

  /** Opens the token form and shows why the node refused the request, without moving the keyboard focus. */
  prompt(why: string): void {
    // Do not open the token form again for a refusal that it has already shown. Otherwise the form would keep reopening
    // after the user has closed it.
    if (why === this.#shownReason) return
    this.#shownReason = why
    setText(elementById('token-news'), why)
    this.#open(true, false)
  }

  /** Saves a new token, closes the form, and calls `changed`. An empty token forgets the old one. */
  #submit(token: string, changed: () => void): void {
    this.#token = token
    this.#shownReason = undefined
    this.#field.value = ''
    save(token)
    setText(elementById('token-news'), '')
    this.#updateButtons()
    this.#open(false)
    this.#button.focus()
    changed()
  }

  #open(isOpen: boolean, withFocus = true): void {
    this.#form.hidden = !isOpen
    this.#button.setAttribute('aria-expanded', String(isOpen))
    if (isOpen && withFocus) this.#field.focus()
  }

  /** Makes the buttons show whether a token is set. */
  #updateButtons(): void {
    setText(this.#button, this.#token === '' ? 'Token' : 'Token ✓')
    this.#button.setAttribute('aria-label', this.#token === '' ? 'Token: not set' : 'Token: set')
    elementById('forget').hidden = this.#token === ''
  }
}
