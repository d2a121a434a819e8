import { type ChildProcess, spawn } from 'node:child_process'
import { once } from 'node:events'
import { mkdtempSync, writeFileSync } from 'node:fs'
import { rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import axe from 'axe-core'
import {
  type Browser,
  type BrowserContext,
  type BrowserContextOptions,
  chromium,
  type Locator,
  type Page,
} from 'playwright-core'
import type { Test } from 'tap'
import { until, waitLimitMs } from '../../support/until.js'
import { requirePackage } from '../debian.js'

/** Chromium has no sandbox for root. The other flags disable its own network requests. */
const flags = [
  '--no-sandbox',
  '--disable-gpu',
  '--disable-quic',
  '--no-first-run',
  '--disable-background-networking',
  '--disable-component-update',
  '--disable-sync',
]

/**
 * Playwright turns the back/forward cache off, but users have it: a page that they leave lives on with its connections.
 */
export const openBrowser = (): Promise<Browser> =>
  chromium.launch({
    executablePath: requirePackage('chromium'),
    args: flags,
    timeout: waitLimitMs,
    ignoreDefaultArgs: ['--disable-back-forward-cache'],
  })

/** Opens a browser that closes when the test ends. */
export const launch = async (t: Pick<Test, 'teardown'>): Promise<Browser> => {
  const browser = await openBrowser()
  t.teardown(() => browser.close())
  return browser
}

const createPage = async (browser: Browser, options?: BrowserContextOptions): Promise<Page> => {
  const context = await browser.newContext(options)
  context.setDefaultTimeout(waitLimitMs)
  return await context.newPage()
}

/**
 * Closes a page that is no longer needed. Does not wait, because Chromium sometimes never confirms it, and Playwright
 * has no timeout for that. Such a page ends with the browser.
 */
export const discard = (page: Page): void => {
  page
    .context()
    .close()
    .catch(() => {})
}

/** Opens an empty page that closes when the test ends. It shares no state with others, so tests can share a browser. */
export const openPage = async (t: Test, browser: Browser, options?: BrowserContextOptions): Promise<Page> => {
  const page = await createPage(browser, options)
  t.teardown(() => discard(page))
  return page
}

/** Returns a function that stops a browser, and removes its profile folder as far as possible. */
const createCleanup = (browser: ChildProcess, signal: NodeJS.Signals, folder: string): (() => Promise<void>) => {
  const exited = once(browser, 'exit')
  return async () => {
    browser.kill(signal)
    await exited
    // The browser's child processes outlive it for a moment, and may still write to the folder. A leftover temporary
    // file is no reason to fail the test.
    await rm(folder, { recursive: true, force: true, maxRetries: 3 }).catch(() => {})
  }
}

/**
 * Opens a browser that Playwright only attaches to. Otherwise it keeps every page in focus, and no page can freeze.
 * Playwright 1.66 does that even with `noDefaults`, so package.json stays at 1.65.
 */
export const launchPlain = async (t: Pick<Test, 'teardown'>): Promise<BrowserContext> => {
  const folder = mkdtempSync(join(tmpdir(), 'carillon-browser-'))
  const own = ['--headless', '--remote-debugging-port=0', `--user-data-dir=${folder}`, 'about:blank']
  const child = spawn(requirePackage('chromium'), [...flags, ...own], { stdio: ['ignore', 'ignore', 'pipe'] })
  t.teardown(createCleanup(child, 'SIGTERM', folder))
  let output = ''
  child.stderr.setEncoding('utf8').on('data', (text) => {
    output += text
  })
  const address = await until('Chromium listens', () => /DevTools listening on (\S+)\n/.exec(output)?.[1])
  const browser = await chromium.connectOverCDP(address, { noDefaults: true, timeout: waitLimitMs })
  const context = browser.contexts()[0] as BrowserContext
  context.setDefaultTimeout(waitLimitMs)
  return context
}

/**
 * Shows a page in Firefox until the test ends. Playwright cannot drive Debian's build, so the page must report by
 * itself.
 */
export const showInFirefox = (t: Pick<Test, 'teardown'>, url: string): void => {
  const folder = mkdtempSync(join(tmpdir(), 'carillon-browser-'))
  // Firefox's own requests go nowhere without DNS. The page may open other tabs.
  const settings = 'user_pref("network.dns.disabled", true);\nuser_pref("dom.disable_open_during_load", false);\n'
  writeFileSync(join(folder, 'user.js'), settings)
  const args = ['--headless', '--no-remote', '--profile', folder, url]
  const env = { HOME: folder, MOZ_CRASHREPORTER_DISABLE: '1' }
  const child = spawn(requirePackage('firefox-esr'), args, { stdio: 'ignore', env })
  t.teardown(createCleanup(child, 'SIGKILL', folder))
}

/** Keeps typing until a typing indicator shows. A single signal would expire unseen if the machine stalled. */
export const typeUntilShown = (input: Locator, text: string, indicator: Locator): Promise<boolean> =>
  until(`${indicator} shows`, async () => {
    for (const typed of [`${text}.`, text]) await input.fill(typed)
    return indicator.isVisible()
  })

/** The status page in a browser window. */
export class View {
  private constructor(
    readonly page: Page,
    /** Errors of the page. */
    readonly errors: string[],
  ) {}

  static async open(browser: Browser, url: string, options: BrowserContextOptions = {}): Promise<View> {
    const page = await createPage(browser, options)
    const errors: string[] = []
    page.on('pageerror', (error) => errors.push(error.message))
    page.on('console', (message) => {
      // The browser also reports unreachable nodes and refusals, which are expected.
      const isExpected =
        /^(Failed to load resource|WebSocket connection to \S+ failed: (HTTP Auth|Error in connection|.* code: 503$))/
      if (message.type() === 'error' && !isExpected.test(message.text())) errors.push(message.text())
    })
    page.on('dialog', (dialog) => {
      errors.push(`a dialog: ${dialog.message()}`)
      void dialog.dismiss()
    })
    // Two steps, so that a timeout shows whether the response or the rendering is missing.
    await page.goto(url, { waitUntil: 'commit' })
    await page.waitForLoadState('load')
    return new View(page, errors)
  }

  /** Waits until this element has such a text. */
  async shows(selector: string, text: RegExp): Promise<string> {
    const found = this.page.locator(selector, { hasText: text }).first()
    try {
      await found.waitFor()
    } catch (error) {
      const now = await this.page.locator(selector).allTextContents()
      throw new Error(`${selector} does not show ${text}, but ${JSON.stringify(now)}`, { cause: error })
    }
    return (await found.textContent()) ?? ''
  }

  /** The classes of a node's element. */
  async draws(name: string, health: string): Promise<void> {
    await this.page.locator(`#picture g.node.${health}`, { hasText: name }).waitFor()
  }

  async follow(name: string): Promise<void> {
    await this.page.fill('#channel', name)
    await this.page.click('#follow')
  }

  /** By how many pixels the page is wider than the window. */
  overhang(): Promise<number> {
    return this.page.evaluate('document.documentElement.scrollWidth - innerWidth')
  }

  /** Accessibility problems found by axe. */
  async flaws(): Promise<readonly string[]> {
    await this.page.evaluate(axe.source)
    const { violations } = (await this.page.evaluate('axe.run()')) as axe.AxeResults
    return violations.flatMap(({ id, nodes }) => nodes.map(({ html }) => `${id}: ${html}`))
  }

  close(): void {
    discard(this.page)
  }
}
