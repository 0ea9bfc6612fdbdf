import { announce } from "./dialog";

async function copy(text: string): Promise<void> {
  if (navigator.clipboard) return navigator.clipboard.writeText(text);
  // Browsers offer the Clipboard API only over HTTPS and on localhost.
  const fill = (event: ClipboardEvent) => {
    event.clipboardData?.setData("text/plain", text);
    event.preventDefault();
  };
  document.addEventListener("copy", fill);
  const copied = document.execCommand("copy");
  document.removeEventListener("copy", fill);
  if (!copied) throw new Error("refused");
}

export const CopyButton = ({ text, what }: { text: string; what: string }) => (
  <button
    class="copy"
    aria-label={`Copy the ${what}`}
    onClick={() =>
      copy(text).then(
        () => announce(`Copied the ${what}.`),
        () => announce("The browser did not allow copying."),
      )
    }
  >
    Copy
  </button>
);

export const Copyable = ({ text, what = "ID" }: { text: string; what?: string }) => (
  <>
    {text} <CopyButton text={text} what={what} />
  </>
);
