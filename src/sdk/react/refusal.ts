// Recognizes the responses with which the application's backend refuses a user.

/** True for status 401 or 403, and for a redirect to an HTML page, which is a login page. */
export const isRefusal = ({ status, ok, redirected, headers }: Response): boolean => {
  const isLoginPage = ok && redirected && headers.get('content-type')?.includes('html') === true
  return isLoginPage || status === 401 || status === 403
}
