export async function GET() {
  const { PROVIDER_HOST, PROVIDER_PORT, NAMESPACE, WORKLOAD, API_KEY } = process.env;
  const url = `http://${PROVIDER_HOST}:${PROVIDER_PORT}/${NAMESPACE}/${WORKLOAD}`;
  try {
    const payment = await fetch(url, { headers: { "X-Key": API_KEY } });
    return new Response(null, { status: payment.ok ? 200 : 500 });
  } catch {
    return new Response(null, { status: 503 });
  }
}
