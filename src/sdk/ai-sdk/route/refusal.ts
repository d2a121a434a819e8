// How the chat route refuses a request.

const statuses = {
  bad_request: 400,
  unauthorized: 401,
  stale: 409,
  too_large: 413,
  too_many_requests: 429,
  unavailable: 503,
}

/** Ends a request with this response. The route catches it, also if it holds a response of the application. */
export class Refusal extends Error {
  constructor(readonly response: Response) {
    super(`the request was refused with status ${response.status}`)
  }
}

/** Returns a refusal whose body has a stable code, and a message that the user may see. */
export const createRefusal = (code: keyof typeof statuses, message: string): Refusal =>
  new Refusal(Response.json({ code, message }, { status: statuses[code] }))
