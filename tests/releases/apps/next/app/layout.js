export const dynamic = "force-dynamic";

export default function Layout({ children }) {
  return (
    <html lang="en">
      <body>
        <a href="/stock">Stock</a> <a href="/account">Account</a>
        {children}
      </body>
    </html>
  );
}
