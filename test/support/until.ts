/** Repeats a question until it has an answer, with a time limit. For states without an event. */
export const until = async <T>(
  what: string,
  ask: () => T | undefined | false | Promise<T | undefined | false>,
  withinMs = 15_000,
): Promise<T> => {
  const end = performance.now() + withinMs
  for (let pauseMs = 1; ; pauseMs = Math.min(20, 2 * pauseMs)) {
    const answer = await ask()
    if (answer !== undefined && answer !== false) return answer
    if (performance.now() > end) throw new Error(`not within ${withinMs} ms: ${what}`)
    await new Promise((resolve) => setTimeout(resolve, pauseMs))
  }
}
