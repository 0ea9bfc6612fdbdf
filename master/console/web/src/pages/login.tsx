import { useState } from "preact/hooks";
import { asError, get, hasLogin, isThroughCommand, reload, setLogin } from "../api";
import { Notice } from "../components/basics";
import { Field } from "../components/dialog";

function authorization(principal: string, secret: string): string {
  if (!principal) return `Bearer ${encodeURI(secret.trim())}`;
  return `Basic ${btoa(String.fromCharCode(...new TextEncoder().encode(`${principal}:${secret}`)))}`;
}

/** The page for a request that the master refused with `reason`, for lack of a valid login. */
export const Login = ({ reason }: { reason: string }) =>
  isThroughCommand ? <LostLogin reason={reason} /> : <SignIn reason={reason} />;

// `mesos-py console` sends its own login, so a token that is typed here would be ignored.
const LostLogin = ({ reason }: { reason: string }) => (
  <main class="login">
    <div class="card">
      <h1>You are not logged in</h1>
      <Notice tone="bad">{reason.charAt(0).toUpperCase() + reason.slice(1)}</Notice>
      <p>
        This page uses the login of <code>mesos-py console</code>, and continues as soon as that
        login works again.
      </p>
    </div>
  </main>
);

function SignIn({ reason }: { reason: string }) {
  const [error, setError] = useState(
    hasLogin() ? `Your login is no longer accepted. ${reason}` : "",
  );
  async function submit(fields: FormData) {
    setLogin(authorization(String(fields.get("principal")).trim(), String(fields.get("secret"))));
    try {
      await get("session");
      reload();
    } catch (thrown) {
      setLogin(null);
      setError(asError(thrown).message);
    }
  }
  return (
    <main class="login">
      <form
        class="card"
        onSubmit={(event) => {
          event.preventDefault();
          void submit(new FormData(event.currentTarget));
        }}
      >
        <h1>Sign in to mesos-py</h1>
        <p>Use a token, or a principal and its secret. They are kept until you close this tab.</p>
        <Field label="Principal" name="principal" hint="optional with a token" />
        <Field label="Token or secret" name="secret" type="password" required />
        {error && <Notice tone="bad">{error}</Notice>}
        <div class="actions">
          <button class="primary">Sign in</button>
        </div>
      </form>
    </main>
  );
}
